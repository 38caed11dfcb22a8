# shellcheck shell=bash disable=SC2154 # `steps.sh` sets `scratch`.
# Installs what the tests with root need, on Debian 12. Part of `.ci/run` and `.ci/release`.

readonly xarf_version=1.0.0
# clang, llvm, libbpf: rebuild and compare the committed BPF objects. nft, iptables, ip: kernel tests. sshd: host key checks.
# aiosmtpd: receives notifications. systemd: verifies the unit. btrfs, ext4: power-loss tests. postgresql, mariadb, redis: databases.
# restic: backups. docker.io: a database in a container. git: configuration files. rsync: compares mirrors. venv: the X-ARF parser.
# mmdebstrap, systemd-container: whole machines. shellcheck: the scripts that run on servers. The rest: DNS and certificates.
packages=(
    clang-14 llvm-14 libbpf-dev nftables iptables iproute2 openssh-server openssh-client python3-aiosmtpd systemd btrfs-progs e2fsprogs
    bind9 knot pdns-server pdns-backend-sqlite3 sqlite3 lexicon pebble openssl postgresql mariadb-server redis-server restic docker.io
    git rsync python3-venv mmdebstrap systemd-container shellcheck
)

# With STEAD_TEST_ALL, a test whose prerequisite is missing fails. A single build gains nothing from being incremental.
export STEAD_TEST_ALL=1 CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} DEBIAN_FRONTEND=noninteractive
# Line tables take time to compile and to link. Without them, a panic still names its line, and a backtrace its functions.
export CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-false}

# Fails now if root or disk space is missing, instead of in the middle of the tests. Usage: machine GIB
machine() {
    if [ "$(id -u)" -ne 0 ]; then
        echo "run this as root: the tests make network namespaces and load BPF programs" >&2
        return 1
    fi
    unshare --net --mount mount -t bpf none /mnt
    local free
    free=$(df --output=avail --block-size=1G . | tail -n 1)
    if [ "$free" -lt "$1" ]; then
        echo "$((free)) GiB are free here, $1 are needed" >&2
        return 1
    fi
}

install_packages() {
    local missing=() package
    for package in "${packages[@]}"; do
        if ! dpkg-query --show --showformat='${db:Status-Status}\n' "$package" 2>/dev/null | grep -qx installed; then
            missing+=("$package")
        fi
    done
    if [ "${#missing[@]}" -gt 0 ]; then
        echo "installing ${missing[*]}"
        bounded apt-get -qq -o Acquire::Retries=3 update
        # An older keyring lacks the keys of Debian 13.
        bounded apt-get -qq -o Acquire::Retries=3 -o Dpkg::Use-Pty=0 install --yes --no-install-recommends \
            "${missing[@]}" debian-archive-keyring
    fi
}

# The installation mostly waits for network and disk, so it runs beside the build.
begin_installation() {
    install_packages >"$scratch/installation" 2>&1 &
    installation=$!
}

finish_installation() {
    local status=0
    wait "$installation" || status=$?
    cat "$scratch/installation"
    if [ "$status" -ne 0 ]; then
        return "$status"
    fi
    promtool_alone
    xarf_parser
    rustc --version
}

# Extracts promtool, which checks metrics and alerts. Installing its package would start a Prometheus server.
promtool_alone() {
    if command -v promtool >/dev/null; then
        return
    fi
    mkdir "$scratch/prometheus"
    (
        cd "$scratch/prometheus" || exit
        bounded apt-get -qq -o Acquire::Retries=3 download prometheus ||
            { bounded apt-get -qq -o Acquire::Retries=3 update && bounded apt-get -qq download prometheus; }
        dpkg-deb --fsys-tarfile prometheus_*.deb | tar --extract ./usr/bin/promtool
        rm prometheus_*.deb
    )
    export PATH="$PATH:$scratch/prometheus/usr/bin"
}

# The reference parser of X-ARF, which Debian does not have, reads the abuse reports.
xarf_parser() {
    /usr/bin/python3 -m venv "$scratch/xarf"
    bounded "$scratch/xarf/bin/pip" install --quiet --disable-pip-version-check "xarf==$xarf_version"
    mkdir "$scratch/bin"
    printf '#!/bin/sh\nexec "%s/xarf/bin/python" "$@"\n' "$scratch" > "$scratch/bin/xarf-python"
    chmod +x "$scratch/bin/xarf-python"
    export PATH="$PATH:$scratch/bin"
}

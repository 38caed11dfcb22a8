#!/bin/sh
# Installs stead on your own machine: sh install.sh [PREFIX]
#
# The program goes to PREFIX/bin, and those for your servers to PREFIX/lib/stead. PREFIX is ~/.local, or /usr/local for root. Nothing is
# installed unless it has the signature of the key below. $STEAD_URL names a mirror.
set -eu

version='@VERSION@'
url=${STEAD_URL:-'@URL@'}
signer='@SIGNER@'

fail() {
    echo "error: $1. Nothing was installed." >&2
    exit 1
}

fetch() {
    curl --fail --location --retry 3 --connect-timeout 20 "${2:---silent}" --show-error --output "$1" "$url/$1" || fail "cannot download $url/$1"
}

checksum() {
    if command -v sha256sum > /dev/null; then sha256sum "$1"; else shasum -a 256 "$1"; fi
}

# A download that is cut off defines this function at most, and runs nothing.
main() {
    if [ "$(id -u)" = 0 ]; then prefix=${1:-/usr/local}; else prefix=${1:-$HOME/.local}; fi
    case $prefix in /*) ;; *) fail "write an absolute path, as in: sh install.sh /usr/local" ;; esac
    case $(uname -sm) in
        'Linux x86_64') own=linux-x86_64 ;;
        'Linux aarch64') own=linux-aarch64 ;;
        'Darwin arm64') own=macos-aarch64 ;;
        *) fail "there is no program for $(uname -sm). Build one with cargo" ;;
    esac
    for needed in curl ssh-keygen; do
        command -v $needed > /dev/null || fail "$needed is missing. On Debian: apt install curl openssh-client"
    done
    # A server's agent must be replaced in turn with the others.
    if [ "$prefix" = /usr/local ] && [ -e /etc/stead/agent.toml ]; then
        fail 'this is a server of a mesh. Upgrade it with `stead deploy --upgrade`, or name another prefix'
    fi
    mkdir -p "$prefix/bin" "$prefix/lib/stead" || fail "cannot write to $prefix"
    downloads=$(mktemp -d "$prefix/lib/stead/.new-XXXXXX") || fail "cannot write to $prefix"
    trap 'rm -rf "$downloads"' EXIT
    trap 'exit 1' HUP INT TERM
    cd "$downloads"

    fetch SHA256SUMS
    fetch SHA256SUMS.sig
    echo "stead $signer" > signers
    ssh-keygen -Y verify -f signers -I stead -n stead -s SHA256SUMS.sig < SHA256SUMS > /dev/null || fail 'the signature is wrong'
    for system in linux-x86_64 linux-aarch64 $own; do
        file=stead-$version-$system
        [ ! -e "$file" ] || continue
        echo "Downloading $file"
        fetch "$file" --progress-bar
        grep -Fqx "$(checksum "$file")" SHA256SUMS || fail "the checksum of $file is wrong"
        chmod 755 "$file"
    done
    cp -p "stead-$version-$own" stead
    ./stead --version > /dev/null || fail 'the program does not run here'

    rm -f ../stead-*-linux-*
    mv stead-*-linux-* ..
    mv -f stead "$prefix/bin/stead"
    echo "Installed stead $version as $prefix/bin/stead. Next: stead protect root@SERVER --check"
    case :$PATH: in *":$prefix/bin:"*) ;; *) echo "Add $prefix/bin to your PATH first." ;; esac
}

main "$@"

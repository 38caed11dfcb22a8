# Makes the image of a plain server in $ROOT, from Debian's $SUITE.

# Machines have no route out, so what an operator may install later is in a repository on the machine itself.
repository='
    mkdir /srv/packages && cd /srv/packages
    apt-get --yes --no-install-recommends --download-only -o Dir::Cache::archives="$PWD" install nftables restic
    for package in *.deb; do
        dpkg-deb --field "$package"
        printf "Filename: ./%s\nSize: %s\nSHA256: %s\n\n" "$package" "$(stat -c %s "$package")" "$(sha256sum < "$package" | cut -c -64)"
    done > Packages'
unshare --mount --pid --fork --kill-child --mount-proc mmdebstrap --mode=root --variant=minbase --skip=cleanup/apt/lists \
    --include=systemd,systemd-sysv,dbus,openssh-server,ca-certificates,curl,iproute2,procps,sudo,cron \
    --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/locale/*' \
    --setup-hook='mkdir -p "$1/etc" && cp -L /etc/hosts "$1/etc/hosts"' \
    --customize-hook="chroot \"\$1\" sh -ec '$repository'" "$SUITE" "$ROOT"

# systemd mounts the BPF file system on a real server, but not in a container.
cat > "$ROOT/usr/lib/systemd/system/bpffs.service" << 'END'
[Unit]
ConditionVirtualization=container
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -ec 'mount -o remount,rw /sys; mkdir -p /sys/fs/bpf; mount -o remount,ro /sys; mount -t bpf bpf /sys/fs/bpf'
END
ln -s ../bpffs.service "$ROOT/usr/lib/systemd/system/sysinit.target.wants/"

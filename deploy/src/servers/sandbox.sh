# The sandbox of a rehearsal: a second systemd on the standby. It sees the standby's files, but its changes go to $place, and it has no
# network. The caller runs one of these functions. They are also in $place/run, for the units below.
#
# It keeps an application from doing harm by its ordinary work. It does not hold a hostile one, whose root is the standby's.

place=/var/lib/stead-rehearsal
unit=stead-rehearsal
# Only the sandbox has this program.
gate=/stead-rehearsal
search_path=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

# Prints a line, and waits until its input ends. So a sandbox does not outlive the command that needs it.
hold() {
    end
    install -d -m 700 "$place" || exit
    echo $$ > "$place/owner"
    # A later command may have taken the place by the time that a lost connection is noticed.
    trap '[ "$(cat "$place/owner")" != $$ ] || end' EXIT
    trap exit HUP PIPE TERM
    echo held
    cat > /dev/null
}

end() {
    systemctl stop "$unit-port" "$unit" 2> /dev/null
    rm -rf --one-file-system "$place"
}

# Usage: keep SEED PATH…. Stops the sandbox, and moves these paths of it below the directory SEED. What fails here is only copied again.
keep() {
    systemctl stop "$unit-port" "$unit" 2> /dev/null
    seed=$1
    shift
    rm -rf --one-file-system "$seed"
    install -d -m 700 "$seed" || return 0
    for path; do
        # The last mount wins, as it does in the sandbox.
        while read -r layer mount; do
            case $path/ in "${mount%/}"/*) source=$layer${path#"${mount%/}"} ;; esac
        done < "$place/layers"
        target=$seed$path
        # The application may have put a link in the place of a directory.
        [ "$(realpath -m -- "${source%/*}")" = "${source%/*}" ] || continue
        [ "$(realpath -m -- "$target")" = "$target" ] || continue
        mkdir -p "${target%/*}" && mv -T -- "$source" "$target"
    done 2> /dev/null
    return 0
}

# Usage: begin DIRECTORY…. These functions are on standard input. Each directory is empty in the sandbox, and no overlay.
# shellcheck disable=SC2086 # $OPTIONS has further words for systemd-run.
begin() {
    set -eu
    { cat; printf '\n"$@"\n'; } > "$place/run"
    # Docker resets the OOM score of its containers. So without a limit, the kernel may end the standby's real database instead of the copy.
    memory_kb=$(awk '$1 == "MemAvailable:" { print int($2 * 0.85) }' /proc/meminfo)
    systemd-run --quiet --collect --unit "$unit" $OPTIONS --property MemoryMax="${memory_kb}K" --property MemorySwapMax=0 \
        --property Delegate=yes --property TasksMax=infinity --property OOMPolicy=continue \
        --property RuntimeMaxSec=1d --property KillSignal=SIGKILL --property StandardError="file:$place/errors" \
        --property 'CapabilityBoundingSet=~CAP_SYS_TIME CAP_SYS_MODULE CAP_SYS_RAWIO' sh "$place/run" enter_namespaces "$@"
    until inside systemctl is-active --quiet basic.target 2> /dev/null; do
        if ! systemctl is-active --quiet "$unit"; then
            cat "$place/errors" >&2
            exit 1
        fi
        sleep 0.2
    done
}

# Usage: inside COMMAND…
inside() {
    nsenter --target "$(cat "$place/init")" --all --root --wd env -i PATH=$search_path HOME=/root LANG=C.UTF-8 sh "$gate" "$@"
}

# A control group can pass its controllers on only while it has no process itself.
enter_namespaces() {
    set -eu
    group=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)
    mkdir "$group/outer" "$group/inner"
    echo 0 > "$group/outer/cgroup.procs"
    sed 's/[a-z_][a-z_]*/+&/g' "$group/cgroup.controllers" > "$group/cgroup.subtree_control" || true
    exec unshare --mount --net --uts --ipc --pid --fork --kill-child sh "$place/run" prepare_root "$group/inner" "$@"
}

prepare_root() {
    set -eu
    echo 0 > "$1/cgroup.procs"
    shift
    root=$place/root
    # /proc is still the standby's, so this is the number that the process has there.
    read -r pid _ < /proc/self/stat
    mounts=$(findmnt --raw --noheadings --types ext2,ext3,ext4,xfs,btrfs,zfs,f2fs --output TARGET | grep -Ev '^/(boot|run|dev|proc|sys)(/|$)' || true)
    mkdir "$root"
    for mount in $(printf '/\n%s\n' "$mounts" | LC_ALL=C sort -u); do
        [ -d "$mount" ] || continue
        layer=$(mktemp -d -p "$place")
        install -d -m "$(stat -c %a "$mount")" "$layer/changes" "$layer/work"
        layers="lowerdir=$mount,upperdir=$layer/changes,workdir=$layer/work"
        # Without `volatile`, which needs Linux 5.10, the end of the sandbox syncs the whole disk. A takeover may be writing to that.
        mount -t overlay -o "$layers,volatile" overlay "$root$mount" 2> /dev/null || mount -t overlay -o "$layers" overlay "$root$mount"
        echo "$layer/changes $mount" >> "$place/layers"
    done
    for directory in "$@" /var/log/journal; do
        mkdir -p "$root$directory"
        layer=$(mktemp -d -p "$place")
        mount --bind "$layer" "$root$directory"
        echo "$layer $directory" >> "$place/layers"
    done
    cd "$root"
    echo '"$@"' > ".$gate"
    # These would look for the standby's disks, or wait for its network.
    rm -rf etc/fstab etc/systemd/system/sysinit.target.wants etc/systemd/system/network-online.target.wants
    mount -t tmpfs -o mode=755 tmpfs dev
    cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev/
    mkdir dev/pts
    mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    echo "$pid" > "$place/init"
    exec unshare --cgroup sh "$place/run" boot
}

boot() {
    set -eu
    mount -t proc proc proc
    mount --bind proc/sys/net proc/sys/net
    mount --rbind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    pivot_root . .
    umount --lazy .
    exec env -i container=stead /lib/systemd/systemd --unit=basic.target
}

# Usage: open_port PORT. Starts an sshd whose one key can only run `receive`. Prints the host's public key, and that key.
open_port() {
    set -eu
    for key in host sender; do ssh-keygen -q -t ed25519 -N '' -f "$place/$key"; done
    cat > "$place/sshd_config" << END
Port $1
PidFile none
HostKey $place/host
AuthorizedKeysFile $place/sender.pub
AllowUsers root
AuthenticationMethods publickey
UsePAM yes
DisableForwarding yes
PermitTTY no
ForceCommand sh $place/run receive_by_ssh
END
    systemd-run --quiet --collect --unit "$unit-port" --property BindsTo="$unit.service" --property Type=notify \
        /usr/sbin/sshd -D -f "$place/sshd_config"
    cat "$place/host.pub" "$place/sender"
}

receive_by_ssh() {
    receive "$SSH_ORIGINAL_COMMAND"
}

# Usage: receive [new-]names|[new-]numbers|images|nothing. The first two tell what stays the same of a file's owner. With `new-`, no file is replaced.
receive() {
    case $1 in
    names) unpack ;;
    numbers) unpack --numeric-owner ;;
    new-names) unpack --skip-old-files ;;
    new-numbers) unpack --skip-old-files --numeric-owner ;;
    images) docker load --quiet > /dev/null ;;
    esac
}

# Usage: pass_images NAME…. The standby's own Docker keeps them, so no sync sends them again.
pass_images() {
    inside systemctl start docker.service && docker save -- "$@" | inside docker load --quiet > /dev/null
}

unpack() {
    inside tar --extract --directory / --ignore-zeros --acls --xattrs --xattrs-include='*' --keep-directory-symlink "$@"
}

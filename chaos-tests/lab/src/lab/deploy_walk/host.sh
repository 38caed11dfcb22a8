# A host of the lab: its own /etc, /var and /usr/local over those of this machine, its own processes, an SSH server.
# $1: its directory; $2: its address.
set -eu
mount --make-rprivate /
for place in etc var usr/local; do
    layer=$1/$(echo "$place" | tr / -)
    mkdir -p "$layer" "$layer.work"
    mount -t overlay overlay -o "lowerdir=/$place,upperdir=$layer,workdir=$layer.work" "/$place"
done
# Each server has its own pinned BPF objects.
mount -t bpf bpf /sys/fs/bpf
# Hide the login scripts of this machine's root user.
mount -t tmpfs -o mode=700 tmpfs /root
mkdir -p /run/sshd /run/systemd/system /etc/systemd/system /usr/local/bin
cp "$1/../systemctl" /usr/local/bin/systemctl
exec /usr/sbin/sshd -D -e -f /dev/null -h "$1/../host_key" -o "ListenAddress=$2" -o PidFile=none -o UsePAM=no \
    -o "AuthorizedKeysFile=$1/../key.pub .ssh/authorized_keys" -o StrictModes=no -o PermitRootLogin=yes -o PasswordAuthentication=no \
    -o MaxStartups=100 -o MaxSessions=100

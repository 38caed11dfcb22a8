# A server of the lab: a Debian root that only this server changes, and its sshd.
# $1: an empty directory; $2: the Debian root; $3: the operator's public key.
mount --make-rprivate /
mount -t tmpfs tmpfs "$1"
cd "$1"
mkdir upper work root
mount -t overlay -o "lowerdir=$2,upperdir=upper,workdir=work" overlay root
cd root
mount -t proc proc proc
mount --rbind /dev dev
mount -t tmpfs -o mode=755 tmpfs run
# Hide the login scripts and keys of this machine's root user.
mount -t tmpfs -o mode=700 tmpfs root
mkdir root/.ssh run/sshd
cp "$3" root/.ssh/authorized_keys
printf '%s\n' 'UsePAM yes' 'MaxStartups 100' > etc/ssh/sshd_config.lab
# Packages that are installed here must start no services.
printf '%s\n' '#!/bin/sh' 'exit 101' > usr/sbin/policy-rc.d
chmod 755 usr/sbin/policy-rc.d
install -m 600 /dev/null var/log/btmp
install -m 644 /dev/null var/log/wtmp
exec chroot . sh -ec 'ssh-keygen -A; touch /run/booted; exec /usr/sbin/sshd -D -e -f /etc/ssh/sshd_config.lab'

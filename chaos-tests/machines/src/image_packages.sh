# Makes an image in $ROOT: a copy of the one in $SERVER, with $PACKAGES.

cp -a "$SERVER" "$ROOT"
cp -L /etc/hosts /etc/resolv.conf "$ROOT/etc/"
# Services start when the machine boots, not on the host.
printf '#!/bin/sh\nexit 101\n' > "$ROOT/usr/sbin/policy-rc.d"
chmod +x "$ROOT/usr/sbin/policy-rc.d"
unshare --mount --pid --fork --kill-child --mount-proc="$ROOT/proc" chroot "$ROOT" \
    env DEBIAN_FRONTEND=noninteractive LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin sh -ec \
    "apt-get update; apt-get --yes --no-install-recommends -o Dpkg::Use-Pty=0 install $PACKAGES; apt-get clean"
rm "$ROOT/usr/sbin/policy-rc.d"

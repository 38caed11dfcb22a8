# Makes an image in $ROOT: a copy of the one in $SERVER, whose own repository has $PACKAGES too.

cp -a "$SERVER" "$ROOT"
cp -L /etc/hosts /etc/resolv.conf "$ROOT/etc/"
unshare --mount --pid --fork --kill-child --mount-proc="$ROOT/proc" chroot "$ROOT" env PATH=/usr/sbin:/usr/bin PACKAGES="$PACKAGES" sh -ec '
    cd /srv/packages
    apt-get update
    apt-get --yes --no-install-recommends --download-only -o Dir::Cache::archives="$PWD" install $PACKAGES
    for package in *.deb; do
        dpkg-deb --field "$package"
        name=$(echo "$package" | tr -d %)
        [ "$name" = "$package" ] || mv "$package" "$name"
        printf "Filename: ./%s\nSize: %s\nSHA256: %s\n\n" "$name" "$(stat -c %s "$name")" "$(sha256sum < "$name" | cut -c -64)"
    done > Packages'

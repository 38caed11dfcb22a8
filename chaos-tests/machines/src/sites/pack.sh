# Copies what a container's image needs from the system in $FROM to the directory $TO: the files of $PACKAGES, the paths in $PATHS,
# and the libraries of all programs among them. No registry can be reached, so the images are made of Debian's packages.
mkdir -p "$TO"/{etc,tmp,run,var/lib,var/log,usr/{bin,sbin,lib,lib64,local/bin}}
ln -s usr/bin usr/sbin usr/lib usr/lib64 "$TO"
ln -s /run "$TO/var/run"
chmod 1777 "$TO/tmp"
chroot "$FROM" bash -ec '
    files=$( { [ -z "$0" ] || dpkg-query --listfiles $0; find $1 /etc/passwd /etc/group /usr/bin/setpriv; } | sed -E "s,^/(s?bin|lib),/usr&," |
        grep -Ev "^/usr/share/(doc|man|lintian)|/bitcode/|[.][mp]o$|llvmjit|^/(var|usr/lib/systemd)/" |
        while read -r file; do if [ -f "$file" ] || [ -L "$file" ]; then echo "$file"; fi; done)
    libraries=$(echo "$files" | grep -E "/s?bin/|[.]so" | xargs ldd 2> /dev/null | grep -o "/lib[^ :]*[.]so[^ :]*" | sed s,^,/usr, | sort -u)
    { echo "$files" "$libraries" | tr " " "\n"; realpath -qe $libraries $(echo "$files" | grep "/s\?bin/") || true; } | grep ^/ | sort -u |
        tar --create --no-recursion --ignore-failed-read --files-from - 2> /dev/null' "$PACKAGES" "$PATHS" | tar --extract --directory "$TO"

# Writes the $2 bytes on standard input to the file $1, with mode 600. Fails if that file has other content.
set -eu
umask 077
mkdir -p "${1%/*}"
new=$(mktemp "$1.XXXXXX")
trap 'rm -f "$new"' EXIT
cat > "$new"
if [ "$(wc -c < "$new")" != "$2" ]; then echo 'the upload is incomplete' >&2; exit 1; fi
if [ ! -s "$1" ]; then
    sync "$new"
    mv -f "$new" "$1"
elif [ "$(sha256sum < "$1")" = "$(sha256sum < "$new")" ]; then
    chmod 600 "$1"
else
    echo 'a different file exists, and was left as it is' >&2
    exit 1
fi

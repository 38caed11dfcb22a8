# Replaces the lines with the options $2 in the authorized_keys of the home $1 by those on standard input.
umask 077
mkdir -p "$1/.ssh"
file=$(readlink -f "$1/.ssh/authorized_keys")
new=$(mktemp "$file.XXXXXX")
trap 'rm -f "$new"' EXIT
# grep ends a last line that has no line end, and exits with 1 if it keeps no line.
if [ -e "$file" ]; then grep -avF -- "$2" "$file" > "$new" || [ $? = 1 ]; fi
cat >> "$new"
if [ -e "$file" ] && [ "$(sort "$file")" = "$(sort "$new")" ]; then echo same; exit 0; fi
sync "$new"
mv -f "$new" "$file"

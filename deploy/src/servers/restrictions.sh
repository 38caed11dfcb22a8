# Reads one line with an order, and then the program that carries it out.
set -eu
IFS= read -r order
# Programs may be forbidden in /tmp.
directory=$(mktemp -d /var/lib/stead-once.XXXXXX)
trap 'rm -rf "$directory"' EXIT
trap 'exit 1' HUP INT PIPE TERM
cat > "$directory/stead"
chmod 700 "$directory/stead"
printf '%s\n' "$order" | "$directory/stead" restrict-server

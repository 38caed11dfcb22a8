# Prints what counts on stead, one fact on each line: the files that call `stead if-holder`, and each certificate that certbot has too.
# $1 is `/`, except in tests. $2 is the name of the file that has the path of certbot's directory.
set -u
export LC_ALL=C
cd "$1" || exit
say() { printf '%s %s\n' "$1" "$(printf '%s' "$2" | tr '[:cntrl:]' '[?*]')"; }
starters() {
    find -H etc/crontab etc/anacrontab etc/cron.d etc/cron.hourly etc/cron.daily etc/cron.weekly etc/cron.monthly var/spool/cron \
        etc/systemd/system home/*/.config/systemd -type f -size -1000k "$@" 2> /dev/null
}
{
    starters -print
    find usr/local/bin usr/local/sbin -maxdepth 1 -type f ! -name stead ! -name 'stead.*' 2> /dev/null
    # The scripts that they start.
    starters -exec grep -Ehso '/[-A-Za-z0-9_./@+]+' {} + | cut -c 2-
} | sort -u | while IFS= read -r file; do
    case $file in */bin/stead | proc/* | sys/*) continue ;; esac
    if [ -f "./$file" ] && head -c 1000000 "./$file" | grep -Iq '^[^#]*if-holder'; then say caller "/$file"; fi
done
for file in etc/stead/certificates/*/"$2"; do
    live=$(cat "$file" 2> /dev/null) || continue
    if [ -e ".${live%/live/*}/renewal/${live##*/}.conf" ]; then say certbot "/${file%/*}"; fi
done

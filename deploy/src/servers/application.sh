# Prints what runs on a server and where it keeps data, one fact on each line, with tabs between its fields. Changes nothing.
# $MARK is the first line of stead's Compose override. A file named $STANDS_IN_FOR has the path at which a certificate is mounted.
# Each line of $PARENTS is a directory whose directories are accounted for, unless they match $OF_SYSTEM. In /var/lib, that is $SYSTEM_STATE.
# In the home of a user who runs a service, so are the hidden ones and those in $HIDDEN_PARENTS, but for $HIDDEN_EXCEPTIONS.
# Each line of $OTHER_ENGINES is a directory, or one in each home, in which containers lie that Docker does not list.
#
# An application chooses the names and the content of its files. So only `say` prints, and it shows each control character as `?`.
# Paths are passed on as `find_paths` encodes them. No program opens a database.
set -fu
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export LC_ALL=C
tab=$(printf '\t')
newline='
'
IFS=$newline
has_control() { case $1 in *[[:cntrl:]]*) ;; *) return 1 ;; esac; }
say() {
    record=
    for field; do
        if has_control "$field"; then field=$(printf '%s' "$field" | tr '[:cntrl:]' '[?*]'); fi
        record=$record$tab$field
    done
    printf '%s\n' "${record#"$tab"}"
}
# Runs a `find` that ends each path with a zero byte, and prints one on each line. `decode LINE` sets $decoded to that path.
find_paths() { find "$@" 2> /dev/null | sed -z 's/\\/\\\\/g; s/\n/\\n/g; s/\t/\\t/g' | tr '\0' '\n'; }
decode() { decoded=$(printf '%b.' "$1"); decoded=${decoded%.}; }
tag() { while read -r line; do say "$@" "$line"; done; }
is_packaged() { dpkg-query --search "$1" > /dev/null 2>&1; }
is_system() {
    case $1 in
    / | /etc | /home | /root | /usr | /var | /var/lib | /var/lib/docker | /var/lib/docker/containers | /var/lib/docker/volumes) ;;
    /dev | /dev/* | /proc* | /sys | /sys/* | /run | /run/* | /var/run* | /tmp | /tmp/* | /var/log* | /lib/* | /usr/lib/*) ;;
    /bin/* | /sbin/* | /usr/sbin/* | /usr/share/* | /usr/bin/* | /etc/ssl/certs*) ;;
    /etc/localtime | /etc/timezone | /etc/hosts | /etc/hostname | /etc/machine-id | /etc/os-release | /etc/resolv.conf | /etc/passwd | /etc/group) ;;
    *) return 1 ;;
    esac
}

# The files that any program has open for writing.
open=$(find /proc -mindepth 3 -maxdepth 3 -path '/proc/[0-9]*/fd/*' -type l -perm -u+w -exec stat -L -c '%F %d:%i' {} + 2> /dev/null |
    sed -n 's/^regular .*file //p' | sort -u | tr '\n' ' ')
described=$newline

# Prints 1 for a directory that has code.
has_code() {
    find "$1" -mindepth 1 -maxdepth 1 \( -name '*.php' -o -name '*.py' -o -name package.json -o -name composer.json -o -name Gemfile -o -name .git -o -name pyvenv.cfg \) -printf 1 -quit
}

# A directory's owner, size and kind; its SQLite databases; files that only their own program can copy; and certbot's certificates.
describe() {
    set -- "$(realpath -e -- "$1" 2> /dev/null)" "$1"
    if ! has_control "$2"; then
        case $described in *"$newline$2$newline"*) return ;; esac
        described=$described$2$newline
    fi
    if [ -z "$1" ] || is_system "$1" || is_system "$2"; then return; fi
    [ "$1" = "$2" ] || say link "$2" "$1"
    code=$(has_code "$1")
    find_paths "$1" -xdev -name '.stead-*' -prune -o -printf '%y %U %k %D:%i %p\0' | OPEN=$open awk '
        BEGIN { OFS = "\t"; for (n = split(ENVIRON["OPEN"], all, " "); n > 0; n--) is_open[all[n]] = 1 }
        NR == 1 { type = $1; owner = $2 }
        { kb += $3; files += $1 == "f"; others += $2 != owner && $1 != "l"; path = substr($0, index($0, "/")) }
        $1 != "f" || path ~ /([.](log|pid|lock)|-(wal|shm|journal))$/ { next }
        path ~ /\/(PG_VERSION|ibdata1|WiredTiger|MANIFEST-[0-9]+|data[.]mdb)$|[.](bolt|rdb|aof|mv[.]db)$/ || $4 in is_open { if (n++ < 100) print "store", path; next }
        path ~ /\/acme[.]json$/ { print "acme", path }
        path ~ /[.](db|db3|sqlite3?|s3db)$/ { if (n++ < 100) print "maybe", path }
        END { if (NR) print "place", type, owner, others + 0, files + 0, kb + 0 }' |
        while IFS=$tab read -r kind what owner others files kb; do
            if [ "$kind" = place ]; then say place "$1" "$what" "$owner" "$others" "$files" "$kb" "${code:-0}"; continue; fi
            decode "$what"
            if is_sqlite "$decoded"; then
                say sqlite "$decoded" "$(stat -c %u -- "${decoded%/*}")"
            elif [ "$kind" != maybe ]; then
                say "$kind" "$decoded"
            fi
        done
    certificates_in "$1"
    [ -z "$code" ] || for inner in $(data_below "$1"); do decode "$inner"; describe "$decoded"; done
}

# The file's owner may have put a link or a pipe in its place by now.
is_sqlite() { [ "$(dd if="$1" iflag=nofollow,nonblock bs=15 count=1 2> /dev/null | tr -d '\0')" = 'SQLite format 3' ]; }

# Whether only root can write to each of these, and none is a link.
belong_to_root() {
    for owned; do [ -n "$(find "$owned" -maxdepth 0 ! -type l -uid 0 ! -perm /022 2> /dev/null)" ] || return 1; done
}

# `stead protect` writes to certbot's directories as root, and orders certificates from the CA that they name.
certificates_in() {
    belong_to_root "$1" "$1/renewal" "$1/live" || return 0
    # shellcheck disable=SC2044 # The list is split only at line ends, which no name in it has.
    for file in $(find "$1/renewal" -maxdepth 1 -name '*.conf' ! -name '*[[:cntrl:]]*' -printf '%f\n'); do
        live=$1/live/${file%.conf}
        belong_to_root "$1/renewal/$file" "$live" || continue
        names=$(openssl x509 -noout -ext subjectAltName -in "$live/fullchain.pem" 2> /dev/null | grep -o 'DNS:[^, ]*' | cut -c 5-)
        # shellcheck disable=SC2086 # Each name is a field.
        [ -z "$names" ] || say certbot "$1" "${file%.conf}" "$(sed -n 's/^server *= *//p' "$1/renewal/$file" | head -n 1)" $names
    done
}

# Where code keeps what visitors upload: by the usual names, or because it belongs to another user than the code.
data_below() {
    find_paths "$1" -mindepth 1 -maxdepth 4 -xdev -type d \( -name '.*' -o -name node_modules -o -name vendor -o -name '*venv' -o -name 'wp-[ai]*' \
        -o -name plugins -o -name themes -o -name extensions -o -name includes -o -name cache -o -name tmp \) -prune -o \
        -type d \( -name uploads -o -name media -o -name storage -o -path "$1/data" -o -path "$1/files" -o -path "$1/images" \
        -o ! -uid "$(stat -c %u "$1")" \) -print0 -prune
    # A directory of one release does not last.
    case $1 in */releases/*) return ;; esac
    written_below "$1"
    # PHP writes there with each page.
    [ -f "$1/index.php" ] || [ -f "$1/composer.json" ] || return 0
    find_paths "$1/cache" "$1/tmp" "$1/temp" "$1/var" "$1/wp-content/cache" -maxdepth 0 -type d ! -uid 0 ! -empty -print0
}

# Reads paths such as /proc/7/cgroup, and prints when the oldest of these processes has started. An age would mean a later time with each
# second of the survey. A server may lack `ps`. The 20th field after the name is the start, in hundredths of a second since the boot.
earliest_start() {
    sed 's/cgroup$/stat/' | xargs cat /proc/uptime 2> /dev/null |
        awk 'NR == 1 { uptime = $1 } sub(/.*[)] /, "") && NF >= 20 { print int(uptime - $20 / 100) }' |
        sort -n | tail -n 1 | { ! read -r age || date --date "$age seconds ago" +@%s.%N; }
}

# The directories in this one that have no code, and that are named for data, or have changed since a service began to work here.
written_below() {
    since=$(find /proc -mindepth 2 -maxdepth 2 -name cwd \( -lname "$1" -o -lname "$1/*" \) -printf '%h/cgroup\n' 2> /dev/null |
        xargs --no-run-if-empty grep -ls '[.]service$' | earliest_start)
    for line in $(find_paths "$1" -mindepth 1 -maxdepth 1 -xdev -type d ! -name '.*' ! -name node_modules ! -name vendor ! -name 'wp-*' -print0); do
        decode "$line"
        [ -z "$(has_code "$decoded")" ] || continue
        case $(printf '.%s.' "${decoded##*/}" | tr _- ..) in
        *.data.* | *.files.* | *.uploads.* | *.storage.* | *.backup.* | *.backups.*) ;;
        *)
            [ -n "$since" ] || continue
            [ -n "$(find "$decoded" -xdev \( -name __pycache__ -o -name uploads -o -name media -o -name storage \) -prune -o \
                -type f ! -name '*.log' ! -name '*.pid' -newermt "$since" -printf 1 -quit 2> /dev/null)" ] || continue
            ;;
        esac
        printf '%s\n' "$line"
    done
}

# Its arguments are those of a `find`.
host_names() {
    find "$@" -exec grep -Ehs '^[^#]*(server_name|ServerName|ServerAlias)[[:space:]]|^[^#[:space:]].*[{][[:space:]]*$' -- {} + 2> /dev/null |
        grep -Eio '[*a-z0-9][-a-z0-9.]*[.][a-z]{2,}' | sort -u | tag name
}

uses() {
    [ -e "$2" ] && ! is_system "$2" || return 0
    for parent in $homes; do
        if [ "${2%/}" = "$parent" ] && [ -z "$(has_code "$parent")" ]; then
            uses_files_in "$1" "$parent"
            return
        fi
        # A language that a user has installed, such as ~/.nvm, works only as a whole.
        case $2 in "$parent"/.*/*) tools=${2#"$parent"/} ;; *) continue ;; esac
        case $tools in */bin/* | */node_modules/*) ;; *) if [ -d "$2" ] || [ ! -x "$2" ]; then continue; fi ;; esac
        describe "$parent/${tools%%/*}"
        say tools "$1" "$parent/${tools%%/*}"
    done
    ! is_system "$(realpath -e -- "$2")" || return 0
    say uses "$1" "$2"
    describe "$2"
}

# Usage: uses_files_in UNIT HOME. A home has keys, so it cannot be shared as a whole. Its directories are found like those of any home.
uses_files_in() {
    say works-in-home "$2"
    for line in $(find_paths "$2" -maxdepth 1 -type f \( ! -name '.*' -o -name '.env*' \) -regextype posix-extended \
        ! -regex '.*([.](log|pid|lock|out)|-(wal|shm|journal))' -print0); do
        decode "$line"
        say uses "$1" "$decoded"
        describe "$decoded"
    done
}

# What lies beside the paths that something names in this directory.
describe_parts() {
    case $described in *"$newline$1/"*) ;; *) return ;; esac
    [ -z "$(has_code "$1")" ] || return
    for part in $(find_paths "$1" -mindepth 1 -maxdepth 1 -xdev -type d ! -empty ! -name '.*' -print0); do
        decode "$part"
        (describe_parts "$decoded")
        (describe "$decoded")
    done
}

# Usage: directories_in PARENT… Leaves out those of the system, of Docker and of the provider.
directories_in() {
    find_paths "$@" -mindepth 1 -maxdepth 1 -type d ! -empty ! -name '.*' -regextype posix-extended ! -regex "$OF_SYSTEM" -print0
}

# shellcheck source=/dev/null
say system "$(. /etc/os-release; echo "$ID ${VERSION_ID:-}")" "$(uname -m)" "$(df -Pk /var/lib | awk 'END { print $4 }')"
ip -4 -o route show table all 2> /dev/null | awk '$1 ~ /^[0-9]/ { print $1 }' | tag route
# Those with which it reaches the internet.
device=$(ip -6 -o route get 2000:: 2> /dev/null | sed -n 's/.* dev \([^ ]*\).*/\1/p')
[ -z "$device" ] || ip -6 -o address show dev "$device" scope global -temporary | awk '{ sub("/.*", "", $4); print $4 }' | tag ipv6
# apt would write its cache.
chosen=$(apt-mark -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= showmanual 2> /dev/null)
for package in $chosen; do say chosen "$package"; done
dpkg-query --show --showformat '${db:Status-Status} ${Package}\n' 2> /dev/null | sed -n 's/^installed //p' | tag installed
# The name of a process may have a line end, so a line counts only if the list without names has it too.
ss -Hlntup | KNOWN=$(ss -Hlntu | awk '{ printf "%s/%s ", $1, $5 }') awk '
    index(" " ENVIRON["KNOWN"], " " $1 "/" $5 " ") { pid = match($0, /",pid=[0-9]+/) ? substr($0, RSTART + 6, RLENGTH - 6) : 0; print $1 "\t" $5 "\t" pid }' |
    while IFS=$tab read -r protocol at pid; do
        say listener "$protocol" "${at%:*}" "${at##*:}" "$(grep -so '[^/]*[.]service' "/proc/$pid/cgroup" | tail -n 1)"
        program=$(cat "/proc/$pid/comm" 2> /dev/null)
        if [ "$protocol" = tcp ] && [ "${program#ssh}" = "$program" ] && grep -Eqs '/(session|tmux)-[^/]*[.]scope$' "/proc/$pid/cgroup"; then
            say stray "${at##*:}" "$program"
        fi
    done
if rules=$(ufw status verbose 2> /dev/null) && printf '%s\n' "$rules" | grep -Eq '^Default: (deny|reject) [(]incoming'; then
    say ufw '' Anywhere
    # An interface stands in place of the source.
    printf '%s\n' "$rules" | sed -En 's/ *#.*//; s/^([^ ]*).* on ([^ ]*).* (ALLOW|LIMIT) IN .*/\1\t\2/p; s/^([^ ]*).* (ALLOW|LIMIT) IN +([^ ]*).*/\1\t\3/p' |
        while IFS=$tab read -r ports source; do say ufw "$ports" "$source"; done
fi

# Usage: written_by CONTAINER. Prints `layer` or `layer-of-start`, a tab and the path of each file that it has added outside its volumes.
# The second is for one that it has not touched since the first half minute after a start, and that is no store.
written_by() {
    set -- "$1" "/proc/$(docker container inspect --format '{{.State.Pid}}' "$1")/root"
    starts=$(docker container inspect --format '{{.Created}}{{println}}{{.State.StartedAt}}' "$1" | date --file - +%s | tr '\n' ' ')
    docker diff "$1" | sed -n 's/^A //p' | sort |
        grep -Ev '^/(config(/caddy.*)?$|dev|etc|run|tmp|root/[.].*|(usr/)?sbin/docker-init|var/(cache|lib/(nginx|php)|lock|log|run|tmp))(/|$)|/(__pycache__|[.]?cache|logs?|tmp)(/|$)|[.](log|pid|sock)$' |
        sed "s,^,$2," | xargs --no-run-if-empty --delimiter '\n' stat -c '%Y %A %d:%i %n' -- 2> /dev/null | OPEN=" $open" STARTS=$starts ROOT=$2 awk '
            BEGIN { split(ENVIRON["STARTS"], start, " ") }
            $2 !~ /^-/ { next }
            { path = substr($0, index($0, "/") + length(ENVIRON["ROOT"])) }
            { is_early = $1 <= start[1] + 30 || ($1 >= start[2] && $1 <= start[2] + 30) }
            { is_store = path ~ /[.](db|db3|sqlite3?|s3db|bolt|rdb|aof|mdb)$/ || index(ENVIRON["OPEN"], " " $3 " ") }
            { kind = is_early && !is_store ? "layer-of-start" : "layer"; if (count[kind]++ < 200) print kind "\t" path }'
}

if root=$(docker info --format '{{.DockerRootDir}}' 2> /dev/null); then
    say docker "$root"
    label() { docker container inspect --format "{{index .Config.Labels \"com.docker.compose.project$2\"}}" "$1"; }
    projects=$newline
    # The newest container of a project knows best how that is started.
    for id in $(docker ps --all --quiet); do
        inspected=$(docker container inspect --format '{{json .}}' "$id") || continue
        say container "$inspected"
        container=$(docker container inspect --format '{{.Name}}' "$id")
        image=$(docker container inspect --format '{{.Config.Image}}' "$id")
        # shellcheck disable=SC2046 # Each line is a field.
        say image "$image" $(docker image inspect --format '{{.Id}}{{println}}{{.Size}}' "$image" 2> /dev/null || echo none)
        say program "$container" "$(cat "/proc/$(docker container inspect --format '{{.State.Pid}}' "$id")/comm" 2> /dev/null)"
        docker top "$id" -o pid,comm 2> /dev/null | awk 'NR > 1 { print $2 }' | sort -u | tag process "$container"
        written_by "$id" | while IFS=$tab read -r kind path; do say "$kind" "$container" "$path"; done
        for source in $(docker container inspect --format '{{range .Mounts}}{{println .Source}}{{end}}' "$id"); do
            if is_system "$source"; then say system-path "$source"; continue; fi
            describe "$source"
            host_names "$source" -maxdepth 2 -type f \( -name '*.conf' -o -name Caddyfile \)
        done
        name=$(label "$id" '')
        case $newline$projects in *"$newline$name$newline"*) continue ;; esac
        projects=$projects$name$newline
        directory=$(label "$id" .working_dir)
        set --
        for file in $(label "$id" .config_files | tr , '\n'); do [ "$(head -n 1 "$file")" = "$MARK" ] || set -- "$@" --file "$file"; done
        for file in $(label "$id" .environment_file | tr , '\n' | grep -Fxv -e '<no value>' -e "$directory/.env"); do set -- "$@" --env-file "$file"; done
        config=$(cd "$directory" 2>&1 && docker --log-level error compose --project-name "$name" --project-directory . "$@" --profile '*' config --format json 2>&1)
        # Compose merges an `env_file` into the variables. Only a later version can tell its path.
        (cd "$directory" && docker compose --project-directory . "$@" --profile '*' config --no-env-resolution --format json) 2> /dev/null |
            sed -n 's,^ *"path": "\(/[^"]*\)".*,\1,p' | while read -r file; do [ ! -f "$file" ] || say file "$file"; done
        # Compose reads these as root, like the files that it was given.
        for file in $(label "$id" .config_files | tr , '\n'); do
            ! grep -Eqs '^include *:|^ +extends *:' "$file" || say includes "$name"
        done
        is_loaded=$(cd "$directory" 2> /dev/null && ! grep -qs '^COMPOSE_FILE' .env &&
            [ -z "$(find . -maxdepth 1 -name '*compose.override.y*ml' ! -exec grep -qxF "$MARK" {} \; -print)" ] && echo 1)
        say project "$name" "$directory" "${is_loaded:-0}" "$(printf '%s' "$config" | tr '\n\t' '  ')" "$@"
    done
    docker volume ls --quiet | xargs --no-run-if-empty docker volume inspect --format '{{if .Options}}{{.Name}}{{end}}' | grep . | tag volume-with-options
    for volume in $(docker volume ls --quiet --filter dangling=true); do
        [ -z "$(ls -A "$root/volumes/$volume/_data" 2> /dev/null)" ] || say unused "$root/volumes/$volume/_data"
    done
fi

active() { systemctl list-units --plain --no-legend --state active --type "$1" | cut -d ' ' -f 1; }
# The operator's sockets, each with its service, which may still wait for the first visitor.
own_sockets() {
    for socket in $(active socket); do
        if [ ! -f "/etc/systemd/system/$socket" ] || [ -L "/etc/systemd/system/$socket" ] || [ "$socket" = ssh.socket ]; then continue; fi
        [ "$(systemctl show --value --property Accept -- "$socket")" = no ] || continue
        echo "$socket"
        systemctl show --value --property Triggers -- "$socket"
    done
}

# Whether no command of a unit has root's rights.
lacks_root() {
    shown=$(systemctl show -- "$1")
    printf '%s\n' "$shown" | grep -Eq '^(User=.|DynamicUser=yes)' &&
        ! printf '%s\n' "$shown" | grep -Eq '^User=(root|0)$|^PermissionsStartOnly=yes|^Exec[A-Za-z]*Ex=.*flags=[^;]*(privileged|setuid)'
}

# Sockets that start a service for each connection cannot become jobs.
grep -ERils --include '*.socket' '^Accept *= *(yes|true|on|1)' /etc/systemd/system/sockets.target.wants | while read -r link; do
    [ ! -f "/etc/systemd/system/${link##*/}" ] || say other-unit "${link##*/}" systemd
done
homes=/root
service_users=
for line in $(getent passwd); do
    IFS=: read -r user _ uid _ _ home shell <<END
$line
END
    case $shell in */nologin | */false) is_person=0 ;; *) is_person=$((uid >= 1000 && uid < 60000)) ;; esac
    say account "$user" "$uid" "$is_person" "$home"
    if [ "${home%/*}" = /home ] && [ -d "$home" ]; then homes=$homes$newline$home; fi
    if [ "$is_person" = 1 ] && { id --name --groups -- "$user" | grep -qw docker || sudo --list --other-user "$user" 2> /dev/null | grep -q 'NOPASSWD: *ALL'; }; then
        say like-root "$user"
    fi
    [ -e "/var/lib/systemd/linger/$user" ] || continue
    service_users=$service_users$newline$user
    for link in $(find_paths "$home/.config/systemd/user" -maxdepth 2 -path '*.wants/*' -type l -printf '%f\0'); do say other-unit "$link" "$user"; done
    for path in $(find "$home/.config/systemd/user" -maxdepth 1 -type f -name '*.service' -exec grep -EIh '^(ExecStart|WorkingDirectory|EnvironmentFile) *=' {} + 2> /dev/null |
        tr -s ' =' '[\n*]' | sed 's/^-//' | grep -E '^(%h)?/'); do
        case $path in %h/*) path=$home${path#%h} ;; esac
        is_packaged "$path" || uses "user@$uid.service" "$path"
    done
done

for unit in $({ active service,timer; own_sockets; } | awk '!seen[$0]++'); do
    property() { systemctl show --value --property "$1" -- "$unit"; }
    case $unit in stead.service | stead-*) continue ;; esac
    file=$(property FragmentPath)
    case $file in /etc/systemd/system/*) is_own=1 ;; *) is_own=0 ;; esac
    if [ "$is_own" = 0 ] && [ "$(property SubState)" != running ]; then continue; fi
    started=$(case $unit in *.timer) property Unit ;; *) echo "$unit" ;; esac)
    command=$(systemctl show --value --property ExecStart -- "$started" | sed -n 's/.*argv\[\]=\([^;]*\) ;.*/\1/p' | head -n 1)
    say unit "$unit" "$is_own" "$started" "$command"
    ! lacks_root "$started" || say unprivileged "$unit" "$(systemctl show --value --property User -- "$started")"
    case $unit in
    postgresql@*.service | mariadb.service | mysql.service)
        cluster=${unit#*@}
        cluster=$(echo "${cluster%.service}" | sed 's,-,/,')
        case $unit in postgresql*) directory=/var/lib/postgresql/$cluster ;; *) directory=/var/lib/mysql ;; esac
        say place "$unit" d 0 0 0 "$(du -sk "$directory" 2> /dev/null | cut -f 1 | grep . || echo 0)" 0
        grep -Els '^[^#]*(@|map=)|^[[:space:]]*include' "/etc/postgresql/$cluster/pg_hba.conf" | tag own-logins
        ;;
    nginx.service | apache2.service | caddy.service)
        directory=/etc/${unit%.service}
        set -- -L "$directory" -type f ! -path '*-available/*' ! -path '*/snippets/*' ! -path '*/mods-enabled/*'
        host_names "$@"
        uses "$unit" "$directory"
        for path in $(find "$@" -exec grep -Ehio '(^|[;{])[[:space:]]*(root( +[*])?|alias( +/[^ ]*)?|DocumentRoot|ssl_certificate(_key)?|SSLCertificate[a-z]*File|tls( +/[^ ]*)?) +"?/[^ ;"$]*' -- {} + |
            sed -E '/^[[:space:]]*tls /s, /,\n/,g' | sed -E '/\//!d; s/.*[ "]//; s,/+$,,; s,^/etc/letsencrypt/.*,/etc/letsencrypt,' | sort -u); do
            uses "$unit" "$path"
        done
        ;;
    php*-fpm.service)
        uses "$unit" /etc/php
        version=${unit#php}
        grep -Ehrs --include '*.conf' '^listen *= */' "/etc/php/${version%-fpm.service}/fpm/pool.d" | sed -E 's,^[^/]*([^[:space:];]*).*,\1,' |
            while read -r path; do [ ! -S "$path" ] || say socket "$unit" "$path"; done
        ;;
    *)
        # Some guides put a unit among those of the packages.
        if [ "$is_own" = 0 ]; then
            case $file in /lib/* | /usr/*) ;; *) continue ;; esac
            if is_packaged "${file#/usr}" || is_packaged "/usr${file#/usr}"; then continue; fi
            say uses "$unit" "$(realpath -- "$file")"
        fi
        case $unit in snap*) ;; *.service) service_users=$service_users$newline$(property User | grep . || echo root) ;; esac
        ;;
    esac
    for path in $(systemctl show --property WorkingDirectory,EnvironmentFiles -- "$started" | sed -En 's,^[A-Za-z]*=[-!]?(/[^ ]*).*,\1,p'; echo "$command" | tr ' ' '\n' | grep '^/'); do
        is_packaged "$path" || uses "$unit" "$path"
    done
done

# What the settings of servers that start as root name for reading as further settings, up to a wildcard.
grep -ERhios '^[[:space:]]*(include(optional)?|load_module|loadmodule +[a-z_0-9]+|files|ssl_certificate(_key)?|sslcertificate[a-z]*file)[ =]+"?/[^ ;"]*' \
    /etc/nginx /etc/apache2 /etc/php/ /etc/supervisor | sed -E 's,^[^/]*,,; s,/[^/]*[*?$].*,,; s,/+$,,' | sort -u | grep . | tag read-by-root

# What packages of applications keep in /etc and /var/lib, and what else looks like a site.
for package in $chosen; do
    for path in "/etc/$package" "/etc/$package.conf" "/etc/default/$package"; do [ ! -e "$path" ] || say settings "$package" "$path"; done
done
# The settings of packages that somebody has edited, and the files among them that are of no package.
conffiles=$(dpkg-query --show --showformat '${Package}\n${Conffiles}\n' 2> /dev/null | awk '/^[^ ]/ { package = $1 } NF == 2 { print $2, $1, package }')
for path in $(echo "$conffiles" | awk 'NF { print $1 "  " $2 }' | md5sum --check 2> /dev/null | sed -n 's/: FAILED$//p'); do
    say edited "$(echo "$conffiles" | awk -v path="$path" '$2 == path { print $3; exit }')" "$path"
done
# The directories of packages in /etc that have further files, such as a php.ini or what somebody has added to a conf.d.
{ echo "$conffiles"; find /etc -mindepth 2 -xdev -type f 2> /dev/null; } | awk 'NF == 3 { known[$2] } /^\// && !($0 in known)' | cut -d / -f 1-3 |
    grep -Ex '/etc/[-_.[:alnum:]]+' | sort -u | xargs --no-run-if-empty dpkg-query --search 2> /dev/null |
    sed -En 's/:[a-z0-9]+//g; s/,//g; s,^([^/]*): (/.*),\2\t\1,p' | while IFS=$tab read -r path packages; do say extended "$path" "$packages"; done
{
    find /etc -maxdepth 1 -type f -regextype posix-extended -regex '.*[.](cfg|conf|env|ini|json|toml|ya?ml)'
    find /etc/default /etc/logrotate.d /etc/security/limits.d /etc/tmpfiles.d -maxdepth 1 -type f ! -name '*.dpkg-*' ! -name '*.ucf-*'
} 2> /dev/null | grep -Ex '[-/_.[:alnum:]]+' | grep -Ev 'cloud|google|grub|kernel|locale|resolv|stead' | xargs --no-run-if-empty dpkg-query --search 2>&1 |
    sed -n 's/.*no path found matching pattern //p' | tag own-setting
# A package that only another one recommends does not come with that on the standby.
only_recommended=$(apt-get --simulate -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= -o APT::AutoRemove::RecommendsImportant=false \
    -o APT::AutoRemove::SuggestsImportant=false autoremove 2> /dev/null | awk '$1 == "Remv" { printf " %s ", $2 }')
dpkg-query --show --showformat '${db:Status-Status} ${Package} ${Recommends}\n' 2> /dev/null | sed 's/([^)]*)//g; s/[,|]/ /g' |
    ONLY=$only_recommended awk '$1 == "installed" { for (n = 3; n <= NF; n++) if (index(ENVIRON["ONLY"], " " $n " ")) print $2 "\t" $n }' |
    while IFS=$tab read -r package other; do say recommends "$package" "$other"; done
# shellcheck disable=SC2086 # Each line is a directory.
for path in $(directories_in $PARENTS $homes
    # Each Caddy writes its other files by itself.
    find_paths /var/lib/caddy/.local/share/caddy/certificates -maxdepth 0 -print0
    find_paths /var/lib -mindepth 1 -maxdepth 4 -xdev -regextype posix-extended \
        -regex "/var/lib/($SYSTEM_STATE)[^/]*" -prune \
        -o -type d ! -uid 0 -print0 -prune); do
    decode "$path"
    path=$decoded
    (describe_parts "$path")
    describe "$path"
    say found "$path"
done
for user in $(printf '%s\n' "$service_users" | sort -u); do
    home=$(getent passwd -- "$user" | cut -d : -f 6)
    case $newline$homes$newline in *"$newline$home$newline"*) ;; *) continue ;; esac
    # What `pm2 save` has written. The rest there is of one run.
    [ ! -f "$home/.pm2/dump.pm2" ] || say file "$home/.pm2/dump.pm2"
    since=$(find /proc -maxdepth 1 -name '[0-9]*' -user "$user" -printf '%p/cgroup\n' 2> /dev/null |
        xargs --no-run-if-empty grep -lsE '[.]service(/|$)' | xargs --no-run-if-empty grep -Ls /user@ | earliest_start)
    for path in $(find_paths "$home" -mindepth 1 -maxdepth 1 -type d ! -empty -name '.*' -print0
        for parent in $HIDDEN_PARENTS; do find_paths "$home/$parent" -mindepth 1 -maxdepth 1 -type d ! -empty -print0; done); do
        decode "$path"
        path=$decoded
        case $newline$HIDDEN_EXCEPTIONS$newline in *"$newline${path#"$home"/}$newline"*) continue ;; esac
        describe "$path"
        # A language, or a program with its libraries.
        if [ -d "$path/bin" ] || [ -d "$path/versions" ] || [ "${path%/*}" = "$home/.local" ]; then say file "$path"; else say hidden "$path"; fi
        if [ -z "$since" ] || [ "${path%/*}" != "$home/.config" ]; then continue; fi
        if [ -n "$(find "$path" -type f -newermt "$since" -printf 1 -quit)" ]; then say written "$path"; fi
    done
done
for engine in $OTHER_ENGINES; do
    for home in $homes; do
        case $engine in /*) path=$engine ;; *) path=$home/$engine ;; esac
        [ -z "$(find "$path" -type f -print -quit 2> /dev/null)" ] || say engine "$path"
    done
done
# The settings of programs that no package has brought.
if is_packaged /etc; then
    # shellcheck disable=SC2046 # Each line is a directory.
    dpkg-query --search $(directories_in /etc | grep -Ex '/etc/[-_.[:alnum:]]+' | grep -Evx '/etc/(cloud|network|netplan|ssh|mysql|postgresql|docker|.*[.]d)') 2>&1 |
        sed -n 's/.*no path found matching pattern //p' | while read -r path; do
        # Some packages make theirs by a script.
        ! dpkg-query --status "${path##*/}" > /dev/null 2>&1 || continue
        describe "$path"
        say file "$path"
    done
fi
# Single files: the operator's programs, his rules for sudo, and passwords such as those in ~/.pgpass.
# shellcheck disable=SC2086 # Each line is a directory.
for path in $(find_paths /usr/local/bin /usr/local/sbin -maxdepth 1 -type f,l ! -name 'stead*' -print0
    find_paths /etc/sudoers.d -maxdepth 1 -type f ! -name README ! -name '*cloud*' ! -name '*google*' -print0
    find_paths $homes -maxdepth 1 -type f -name '.*' -perm 600 ! -name '*hist*' ! -name '*hst*' ! -name .viminfo ! -name .Xauthority ! -name .rnd ! -name '*.sw?' -print0); do
    decode "$path"
    say file "$decoded"
done
for path in /usr/local/cpanel /opt/psa /usr/local/hestia /usr/local/directadmin /usr/local/CyberCP /usr/bin/clpctl /www/server/panel /data/coolify /etc/dokploy /captain; do
    [ ! -e "$path" ] || say panel "$path"
done
# shellcheck disable=SC2044 # stead has chosen these names.
for file in $(find /etc/stead/certificates -maxdepth 2 -name "$STANDS_IN_FOR" 2> /dev/null); do say stand-in "${file%/*}" "$(cat "$file")"; done
[ -z "$(ls -A /var/lib/php/sessions 2> /dev/null)" ] || say sessions /var/lib/php/sessions

# Whether it is of no package, or has been edited.
is_own_crontab() {
    is_packaged "$1" || return 0
    grep -qsF " $1 " /var/lib/dpkg/status && ! grep -qF " $1 $(md5sum < "$1" | cut -c -32)" /var/lib/dpkg/status
}

# `stead protect` looks there for code that another server could change.
text_of_root() {
    dd if="$1" iflag=nonblock bs=64k count=1 2> /dev/null | grep -EIv '^[[:space:]]*(#[^!]|$)' | tr '\t\r' '  ' | tag cron-text "$1"
}

# Reads the lines that the user $1 runs. What they write to, such as a dump, must not become a part of the release.
scripts_of_cron() {
    tr -s " ;&|()\"'" '[\n*]' | grep -a '^/' | sort -u | while read -r script; do
        case $script in /bin/* | /sbin/* | /usr/sbin/* | /snap/* | */stead) continue ;; *.sh | *.php | *.py | *.rb | *.js) ;; *) [ -x "$script" ] || continue ;; esac
        real=$(realpath -e -- "${script%/*}/" 2> /dev/null) || continue
        real=${real%/}/${script##*/}
        target=$(realpath -e -- "$real" 2> /dev/null)
        if [ ! -f "$target" ] || is_system "$real" || is_system "$target" || is_packaged "$target"; then continue; fi
        [ "$script" = "$target" ] || say link "$script" "$target"
        say cron-script "$real"
        say cron-script "$target"
        [ "$1" != root ] || text_of_root "$target"
    done
}

# `stead protect` tells whether the guard covers all of a line, also in a file of a package.
for file in $(find_paths /var/spool/cron /etc/crontab /etc/cron.d /etc/cron.hourly /etc/cron.daily /etc/cron.weekly /etc/cron.monthly -type f ! -name '.*' -print0); do
    decode "$file"
    jobs=$(grep -Eav '^[[:space:]]*(#|$|[A-Z_]+=)' "$decoded" | tr '\t' ' ')
    [ -n "$jobs" ] || continue
    if is_own_crontab "$decoded"; then
        say cron "$decoded" "$(printf '%s\n' "$jobs" | grep -acv if-holder)"
        case $decoded in /etc/crontab | /etc/cron.d/*) of_root=' root ' ;; /etc/* | */root) of_root=. ;; *) of_root='^$' ;; esac
        [ "$of_root" = '^$' ] || text_of_root "$decoded"
        printf '%s\n' "$jobs" | grep -a "$of_root" | scripts_of_cron root
        printf '%s\n' "$jobs" | grep -av "$of_root" | scripts_of_cron other
    fi
    printf '%s\n' "$jobs" | grep -a if-holder | tag cron-line "$decoded"
done

# The lines that may tell an application where its database is. Their text stays here: it may have a password.
for path in $described $(echo "$chosen" | grep . | grep -Ev '^(mariadb|mysql|postgresql)' | sed 's,.*,/etc/&\n/etc/&.conf,'); do
    find_paths "$path" -maxdepth 2 -xtype f -size -200k ! -name '*sample*' ! -name '*example' ! -name '*example.php' \
        \( -name '*config*.php' -o -name '*[sS]ettings*' -o -name '*.env' -o -name 'database.yml' -o -name '*.conf' -o -name '*.toml' \) -print0
done | sort -u | while read -r file; do
    decode "$file"
    dd if="$decoded" iflag=nonblock bs=200k count=1 2> /dev/null |
        grep -EIin '^[^#;/*]*((db_?(host|server)).*(localhost|127[.]0[.]0[.]1|"")|(postgres(ql)?|mysql)://|(port|127[.]0[.]0[.]1|localhost).{1,5}(5432|3306|643[2-5]))' |
        awk -F : '{ print $1 "\t" (substr($0, length($1) + 1) ~ /[^0-9]643[2-5]([^0-9]|$)/) }' |
        while IFS=$tab read -r number names_relay; do say setting "$decoded" "$number" "$names_relay"; done
done
say end

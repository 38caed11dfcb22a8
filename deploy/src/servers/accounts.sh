# Copies the accounts of people and of services from one server to another. The caller runs one of these functions.

# Usage: print_accounts with-logins|with-groups|without-logins USER…
# Prints an `account` line for each, and a `key` line for each line of his files of keys. The fields have colons between them:
#   account:USER:UID:GROUP:HOME:MODE:SHELL:GROUPS:PASSWORD:AGES:GID
#   key:USER:LINE
# AGES are the fields 3 to 8 of shadow(5), with commas between them.
print_accounts() {
    logins=$1
    shift
    for user; do
        IFS=: read -r _ _ uid gid _ home shell <<END
$(getent passwd -- "$user")
END
        groups='' password='!'
        [ "$logins" = without-logins ] || groups=$(id --name --groups -- "$user")
        [ "$logins" != with-logins ] || password=$(getent shadow -- "$user" | cut -d : -f 2)
        ages=$(getent shadow -- "$user" | cut -d : -f 3-8 | tr : ,)
        echo "account:$user:$uid:$(id --name --group -- "$user"):$home:$(stat -c %a -- "$home" 2> /dev/null):$shell:$groups:$password:$ages:$gid"
        if [ "$logins" = with-logins ]; then
            key_files "$user" "$uid" "$home" | while read -r file; do
                as_user "$user" cat -- "$file" 2> /dev/null | awk -v user="$user" '{ print "key:" user ":" $0 }'
            done
        fi
    done
}

# Usage: key_files USER UID HOME. Prints those that sshd reads. Another may hold keys that were given up long ago.
key_files() {
    { /usr/sbin/sshd -T -C "user=$1,host=192.0.2.1,addr=192.0.2.1,laddr=0.0.0.0,lport=22" 2> /dev/null ||
        echo 'authorizedkeysfile .ssh/authorized_keys'; } | awk -v user="$1" -v uid="$2" -v home="$3" '
        $1 == "authorizedkeysfile" {
            for (i = 2; i <= NF; i++) {
                gsub(/%h/, home, $i); gsub(/%u/, user, $i); gsub(/%U/, uid, $i)
                if ($i != "none") print ($i ~ /^\// ? $i : home "/" $i)
            }
        }'
}

# Usage: add_accounts with-logins|without-logins. Reads what `print_accounts` has printed.
# An account that exists keeps its number, its password and its keys. Without logins, the other server may be hostile.
add_accounts() {
    set -euf
    logins=$1
    all=$(cat)
    if [ "$logins" != with-logins ]; then
        all=$(printf '%s\n' "$all" | awk -F : -v OFS=: '$1 == "account" { print $1, $2, $3, $2, $5, $6, $7, "", "!", $10 }')
    fi
    printf '%s\n' "$all" | while IFS=: read -r kind user uid group home mode shell groups password ages _; do
        [ "$kind" = account ] || continue
        if ! getent passwd -- "$user" > /dev/null; then
            # A user with the name of a group such as `sudo` would get its rights.
            if [ "$logins" != with-logins ] && getent group -- "$group" > /dev/null; then group=nogroup; fi
            getent group -- "$group" > /dev/null || groupadd -- "$group"
            if getent passwd -- "$uid" > /dev/null; then uid=; fi
            shell=$(usable_shell "$shell")
            useradd --create-home --home-dir "$home" --key "HOME_MODE=0${mode:-700}" --shell "$shell" --gid "$group" ${uid:+--uid "$uid"} -- "$user"
            set_password "$user" "$password" "$ages"
        fi
        for group in $groups; do
            if getent group -- "$group" > /dev/null; then usermod --append --groups "$group" -- "$user"; fi
        done
        keys=$(printf '%s\n' "$all" | awk -v start="key:$user:" 'index($0, start) == 1 { print substr($0, length(start) + 1) }')
        # shellcheck disable=SC2016 # His own shell expands it.
        [ -z "$keys" ] || printf '%s\n' "$keys" | as_user "$user" sh -ec 'umask 077; mkdir -p "$1"; [ -s "$1/authorized_keys" ] || cat > "$1/authorized_keys"' \
            sh "$(getent passwd -- "$user" | cut -d : -f 6)/.ssh"
    done
}

# Prints the shell that an account gets here. One that limits him stays even if it is missing: a package may bring it later.
usable_shell() {
    case ${1##*/} in
        zsh | fish | tcsh | csh | ksh | mksh)
            [ -x "$1" ] || DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o DPkg::Lock::Timeout=60 install "${1##*/}" < /dev/null > /dev/null 2>&1 || true
            # Bash allows no more than these do.
            [ -x "$1" ] || set -- /bin/bash
            ;;
    esac
    printf '%s\n' "${1:-/bin/sh}"
}

# Usage: set_password USER HASH AGES. An expired account is never open, not even for a moment.
set_password() {
    IFS=, read -r changed least most warning inactive expires <<END
$3
END
    chage --expiredate "${expires:--1}" -- "$1"
    printf '%s:%s\n' "$1" "$2" | chpasswd --encrypted
    if [ "$2" != '!' ] && [ -n "$changed" ]; then
        chage --lastday "$changed" --mindays "${least:--1}" --maxdays "${most:--1}" --warndays "${warning:--1}" --inactive "${inactive:--1}" -- "$1"
    fi
}

# Prints a `user` line for each account of a service, and a `group` line for each group that has members.
print_services() {
    getent passwd | while IFS=: read -r user _ uid gid _ home shell; do
        case $user in _* | systemd-*) continue ;; esac
        case $shell in */nologin | */false) last=59999 ;; *) last=999 ;; esac
        if [ "$uid" -ge 100 ] && [ "$uid" -le $last ]; then echo "user:$user:$(getent group -- "$gid" | cut -d : -f 1):$home:$shell"; fi
    done
    getent group | awk -F : '$4 != "" { print "group:" $1 ":" $4 }'
}

# Reads what `print_services` has printed. Nobody can log in with such an account. The packages must have made theirs.
add_services() {
    set -euf
    is_changed=
    while IFS=: read -r kind name rest home shell; do
        if [ "$kind" = user ]; then
            # Most are not the site's. The rehearsal shows if one is missed.
            add_service "$name" "${rest:-$name}" "$home" "$shell" || true
            continue
        fi
        for user in $(echo "$rest" | tr , ' '); do
            getent passwd -- "$user" > /dev/null || continue
            ! id --name --groups -- "$user" | tr ' ' '\n' | grep -qxF -- "$name" || continue
            groupadd --system --force -- "$name"
            usermod --append --groups "$name" -- "$user"
            is_changed=1
        done
    done
    # They run on the standby too, and read their groups when they start.
    [ -z "$is_changed" ] || systemctl try-restart 'nginx.servic[e]' 'apache2.servic[e]' 'caddy.servic[e]' 'php*-fpm.service' 2> /dev/null || true
}

# Usage: add_service USER GROUP HOME SHELL. A sync may have made the account, with no regard to its group and home.
add_service() {
    groupadd --system --force -- "$2"
    if ! getent passwd -- "$1" > /dev/null; then
        useradd --system --no-create-home --gid "$2" --home-dir "$3" --shell "$4" -- "$1"
    elif [ "$(id --name --group -- "$1"):$(getent passwd -- "$1" | cut -d : -f 6)" != "$2:$3" ]; then
        # It is refused for an account that is in use, which is then one of the standby's own.
        usermod --gid "$2" --home "$3" --shell "$4" -- "$1" 2> /dev/null || true
    fi
}

# Usage: print_owners DIRECTORY…. Prints the owner, the group, the mode and the path of each that does not belong to root.
print_owners() {
    [ $# = 0 ] || find "$@" -maxdepth 0 -type d ! -uid 0 ! -nouser ! -nogroup -printf '%u %g %m %p\n' 2> /dev/null || true
}

# Reads what `print_owners` has printed. A directory that has another owner than root keeps him.
give_to_owners() {
    while read -r user group mode directory; do
        if ! getent passwd -- "$user" > /dev/null || ! getent group -- "$group" > /dev/null; then continue; fi
        find "$directory" -maxdepth 0 -type d -uid 0 -execdir chmod -- "$mode" {} + -execdir chown --no-dereference -- "$user:$group" {} + 2> /dev/null || true
    done
}

# Root must follow no link that the user has made.
as_user() {
    owner=$1
    shift
    setpriv --reuid "$owner" --regid "$(id --group -- "$owner")" --clear-groups -- "$@"
}

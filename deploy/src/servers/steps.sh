# The steps of a deployment. The caller runs one of these functions, and has set the paths $PROGRAM, $UNIT, $CONFIG_DIR, $DATA_DIR and
# $FIRST_START. A file that is staged for an upgrade ends in `.next`, and one that is kept for a rollback in `.before`.
set -eu

fail() {
    echo "$1" >&2
    exit 1
}

checksum() {
    sha256sum < "$1" | cut -d ' ' -f 1
}

# Debian's package has it in another directory.
installed_program() {
    if [ -x "$PROGRAM" ]; then echo "$PROGRAM"; else echo stead; fi
}

# Usage: lock FILE. Holds it until standard input ends.
lock() {
    exec 9> "$1"
    if flock -w 5 9; then
        echo ours
        exec cat
    fi
    echo taken
}

# Usage: place FILE CHECKSUM MODE. The content is on standard input.
place() {
    umask 077
    new=$1.new
    trap 'rm -f "$new"' EXIT
    mkdir -p "${1%/*}"
    if [ -f "$1" ] && [ "$(checksum "$1")" = "$2" ]; then
        echo same
        return
    fi
    cat > "$new"
    [ "$(checksum "$new")" = "$2" ] || fail 'checksum mismatch after upload'
    chmod "$3" "$new"
    sync "$new" 2> /dev/null || sync
    mv -f "$new" "$1"
    echo placed
}

place_immutable() {
    if [ -s "$1" ] && [ "$(checksum "$1")" != "$2" ]; then
        fail 'a different file exists: the server now belongs to another mesh'
    fi
    place "$@"
}

place_once() {
    if [ -s "$1" ]; then echo same; else place "$@"; fi
}

# Usage: authorize USER SCRIPT OPTIONS. Runs the script as that user, who could otherwise lead root to another file by a link.
authorize() {
    uid=$(id -u "$1")
    home=$(getent passwd "$1" | cut -d : -f 6)
    setpriv --reuid "$uid" --regid "$(id -g "$1")" --clear-groups sh -euc "$2" sh "$home" "$3"
}

# Usage: try_checks installed|uploaded. Standard input has a line for `stead try-checks`, and then the uploaded program.
try_checks() {
    read -r line
    stead=$(installed_program)
    if [ "$1" = uploaded ]; then
        # /tmp may forbid programs.
        stead=$(mktemp "$PROGRAM.XXXXXX")
        trap 'rm -f "$stead"' EXIT
        trap 'exit 1' HUP INT PIPE TERM
        cat > "$stead"
        chmod 700 "$stead"
    fi
    "$stead" --version > /dev/null
    "$stead" try-checks --help > /dev/null 2>&1 || fail 'its release of stead is too old for that'
    cd /
    printf '%s\n' "$line" | "$stead" try-checks
}

make_key() {
    umask 077
    mkdir -p "$CONFIG_DIR"
    exec "$PROGRAM" host-key "$CONFIG_DIR/node.key"
}

existing_key() {
    if [ -s "$CONFIG_DIR/node.key" ]; then
        exec "$(installed_program)" host-key "$CONFIG_DIR/node.key"
    fi
}

start() {
    umask 077
    mkdir -p "$DATA_DIR"
    # The marker `started` survives a lost data directory, and keeps the agent from making a new store.
    if [ ! -e "$CONFIG_DIR/started" ]; then
        touch "$FIRST_START"
        sync
        touch "$CONFIG_DIR/started"
    fi
    systemctl daemon-reload
    systemctl enable stead > /dev/null 2>&1
    if systemctl is-active stead > /dev/null 2>&1; then
        echo running
    else
        systemctl start stead
        echo started
    fi
}

restart() {
    sync
    systemctl daemon-reload
    systemctl restart stead
}

# Usage: upgrade STAGED_PROGRAM
upgrade() {
    ln -f "$PROGRAM" "$PROGRAM.before"
    ln -f "$UNIT" "$UNIT.before"
    mv -f "$1" "$PROGRAM"
    mv -f "$UNIT.next" "$UNIT"
    restart
}

# Usage: roll_back CHECKSUM, which is that of the previous program.
roll_back() {
    rm -f "$PROGRAM.next" "$UNIT.next"
    if [ "$(checksum "$PROGRAM")" = "$1" ]; then
        return
    fi
    [ "$(checksum "$PROGRAM.before")" = "$1" ] || fail 'the previous binary is missing'
    for file in "$PROGRAM" "$UNIT"; do
        cp -p "$file.before" "$file.back"
        mv -f "$file.back" "$file"
    done
    restart
}

# Usage: purge CLEANUP, which is the text of the package's script `postrm`.
purge() {
    if [ -e "$UNIT" ]; then
        systemctl disable --now stead 2> /dev/null
        rm -f "$UNIT"
        systemctl daemon-reload
    fi
    rm -f "$PROGRAM.next" "$PROGRAM.before" "$UNIT.next" "$UNIT.before"
    sh -euc "$1" postrm purge
}

# Usage: wipe CLEANUP. The program and the key go last, because they identify the node on a retry.
wipe() {
    purge "$1"
    rm -rf "$CONFIG_DIR"
    rm -f "$PROGRAM"
}

# Usage: uninstall CLEANUP PACKAGED_PROGRAM. A script on standard input takes the place of the program.
uninstall() {
    substitute=$(cat)
    if [ ! -e "$UNIT" ] && dpkg --status stead > /dev/null 2>&1; then
        dpkg --purge stead
        installed=$2
    else
        purge "$1"
        installed=$PROGRAM
    fi
    if [ -z "$substitute" ]; then
        rm -f "$installed"
        return
    fi
    printf '%s\n' "$substitute" > "$installed.new"
    chmod 755 "$installed.new"
    sync "$installed.new"
    mv -f "$installed.new" "$installed"
}

# Installs the program $1, which Debian has in the package $2. Removes no package, and restarts no service.
set -eu
if command -v apt-get > /dev/null; then
    export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
    install() { apt-get -qq --yes --no-install-recommends --no-remove -o DPkg::Lock::Timeout=120 install "$1"; }
    # A new server has no package lists, and old lists name versions that the mirrors have deleted.
    install "$2" 2> /dev/null || { apt-get -qq update; install "$2"; }
elif command -v dnf > /dev/null; then
    if [ "$1" = sqlite3 ]; then dnf -q -y install sqlite; else dnf -q -y install "$2"; fi
else
    echo 'the server has neither apt nor dnf' >&2
    exit 1
fi
command -v "$1" > /dev/null || { echo "the package has no program $1" >&2; exit 1; }

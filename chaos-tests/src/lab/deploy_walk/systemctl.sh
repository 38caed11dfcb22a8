#!/bin/sh
# A minimal systemctl for hosts without systemd. Runs one unit from its file, and restarts it like `Restart=always`.
for last; do :; done
[ "$last" = --value ] && last=stead
unit=/etc/systemd/system/$last.service restarts=/run/$last.restarts wanted=/run/$last.wanted pid=/run/$last.pid
running() { [ -s "$pid" ] && kill -0 "$(cat "$pid")" 2> /dev/null; }
ended() { while running; do sleep 0.02; done; }
start() {
    touch "$wanted"
    echo 0 > "$restarts"
    program=$(sed -n 's/^ExecStart=//p' "$unit")
    (
        while [ -e "$wanted" ]; do
            sh -c "echo \$\$ > $pid; exec $program" >> "/var/log/$last.log" 2>&1
            sleep 1
            echo $(($(cat "$restarts") + 1)) > "$restarts"
        done
    ) < /dev/null > /dev/null 2>&1 &
}
stop() { rm -f "$wanted"; running && kill "$(cat "$pid")" 2> /dev/null; ended; }
case $1 in
    daemon-reload | enable) ;;
    disable) if [ "$2" = --now ]; then stop; fi ;;
    is-active) if [ -e "$wanted" ]; then echo active; else echo inactive; exit 3; fi ;;
    start) [ -e "$wanted" ] || start ;;
    stop) stop ;;
    # The loop restarts the process a second later. A requested restart is not counted.
    restart) if [ -e "$wanted" ]; then echo -1 > "$restarts"; running && kill "$(cat "$pid")"; ended; else start; fi ;;
    show) cat "$restarts" ;;
    *) echo "systemctl $1 is not supported by this fake" >&2; exit 1 ;;
esac

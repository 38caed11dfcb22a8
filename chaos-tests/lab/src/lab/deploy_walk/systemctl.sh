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
            [ "$(cat "$restarts")" = -1 ] || sleep 1
            echo $(($(cat "$restarts") + 1)) > "$restarts"
        done
    ) < /dev/null > /dev/null 2>&1 &
}
stop() { rm -f "$wanted"; running && kill "$(cat "$pid")" 2> /dev/null; ended; }
# The loop starts the next process at once. A requested restart is not counted.
restart() {
    signal=$(sed -n 's/^RestartKillSignal=SIG//p' "$unit") old=$(cat "$pid")
    echo -1 > "$restarts"
    kill -s "${signal:-TERM}" "$old" 2> /dev/null
    while kill -0 "$old" 2> /dev/null; do sleep 0.02; done
}
case $1 in
    daemon-reload) ;;
    enable) if [ "$2" = --now ] && [ ! -e "$wanted" ]; then start; fi ;;
    disable) if [ "$2" = --now ]; then stop; fi ;;
    is-active) if [ -e "$wanted" ]; then echo active; else echo inactive; exit 3; fi ;;
    start) [ -e "$wanted" ] || start ;;
    stop) stop ;;
    restart) if [ -e "$wanted" ]; then restart; else start; fi ;;
    show) cat "$restarts" ;;
    *) echo "systemctl $1 is not supported by this fake" >&2; exit 1 ;;
esac

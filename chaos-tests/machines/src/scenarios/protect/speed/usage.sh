# Prints what a server has used since its boot, in the order of the fields of `Usage`.
shopt -s nullglob
cd /sys/fs/cgroup
# Usage: sum KEY FILE…. A process may end meanwhile.
sum() { { cat /dev/null "${@:2}" 2> /dev/null || true; } | awk -v key="$1" '$1 == key { sum += $2 } END { printf "%.0f\n", sum }'; }
sum usage_usec system.slice/stead*/cpu.stat system.slice/{docker,containerd,dbus}.service/cpu.stat init.scope/cpu.stat
sum usage_usec {system.slice,init.scope}/cpu.stat
sum Pss: $(cat /dev/null system.slice/stead*/cgroup.procs | sed 's,.*,/proc/&/smaps_rollup,')
awk '$1 == "eth0:" { printf "%.0f\n", $2 + $10 }' /proc/net/dev
# A temporary file is gone before it reaches the disk.
echo $(($(sum write_bytes: /proc/[0-9]*/io) - $(sum cancelled_write_bytes: /proc/[0-9]*/io)))

# Prints facts about a server as `key=value` lines. Changes nothing.
set -u
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
say() { printf '%s=%s\n' "$1" "$(printf '%s' "$2" | tr '[:cntrl:]' '[ *]')"; }
free_kb() { df -Pk "$1" 2>/dev/null | tail -n 1 | awk '{ print $4 }'; }
hash() { sha256sum "$1" 2>/dev/null | cut -d ' ' -f 1; }
say system "$(uname -s)"
say kernel "$(uname -r)"
say machine "$(uname -m)"
say glibc "$(getconf GNU_LIBC_VERSION 2>/dev/null | cut -d ' ' -f 2)"
say hostname "$(uname -n)"
say vendor "$(cat /sys/class/dmi/id/sys_vendor 2>/dev/null)"
say clock "$(date +%s)"
say uid "$(id -u)"
root=
if [ "$(id -u)" != 0 ]; then
    if sudo -n true 2>/dev/null; then root='sudo -n'; say sudo yes; else say sudo no; fi
fi
if [ -d /run/systemd/system ]; then say systemd yes; else say systemd no; fi
if command -v flock >/dev/null; then say flock yes; else say flock no; fi
say data_kb "$(free_kb /var/lib)"
say program_kb "$(free_kb /usr/local)"
say memory_kb "$(awk '$1 == "MemTotal:" { print $2 }' /proc/meminfo)"
# /proc lists UDP port 7832 in hexadecimal.
if cat /proc/net/udp /proc/net/udp6 2>/dev/null | grep -qi ':1E98 '; then say port taken; else say port free; fi
say uplink "$(awk '$2 == "00000000" && $8 == "00000000" { print $1; exit }' /proc/net/route)"
say addresses "$(ip -o address show scope global 2>/dev/null | awk '{ sub("/.*", "", $4); printf "%s ", $4 }')"
if [ -d /sys/class/net/eth0 ]; then say eth0 yes; fi
say program "$(hash /usr/local/bin/stead)"
say key "$($root sh -c 'test -s /etc/stead/node.key && echo yes || echo no' 2>/dev/null)"
say genesis "$($root sh -c 'sha256sum /etc/stead/genesis.bin 2>/dev/null' 2>/dev/null | cut -d ' ' -f 1)"
say unit "$(systemctl is-active stead 2>/dev/null)"
if $root ufw status 2>/dev/null | grep -q '^Status: active'; then
    say firewall ufw
elif systemctl is-active --quiet firewalld 2>/dev/null; then
    say firewall firewalld
elif $root nft list chains 2>/dev/null | grep -q 'hook input.*policy drop'; then
    say firewall nft
fi
for program in fail2ban sshguard crowdsec; do
    if systemctl is-active --quiet "$program" 2>/dev/null; then say "$program" yes; fi
done
say end yes

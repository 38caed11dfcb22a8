# Django, PostgreSQL and nginx, and two more units of Django.
prepare() {
    for n in 1 2; do
        sed "s/8000/800$n/; s/--workers 2/--workers 1/" /etc/systemd/system/shop.service > "/etc/systemd/system/shop$n.service"
        systemctl enable --now "shop$n"
    done
}
# systemd limits the rate of starts.
applications() { systemctl reset-failed; systemctl "$1" shop shop1 shop2; }

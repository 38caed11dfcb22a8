# What an intruder does on the holder of a protected shop, and the checks of what that has left on the standby.

as_app() { runuser -u www-data -- "$@"; }
fail() { echo "$1" >&2; exit 1; }

# The application may change its own code. Among that lie a file that nginx reads and a script that root runs.
prepare() {
    chown www-data: /srv/shop /srv/shop/*.py
    echo '# Nothing yet.' > /srv/shop/nginx.conf
    echo 'include /srv/shop/nginx.conf;' > /etc/nginx/conf.d/shop.conf
    printf '#!/bin/sh\ntrue\n' | install /dev/stdin /srv/shop/tidy.sh
    echo '* * * * * root /srv/shop/tidy.sh' > /etc/cron.d/tidy
    cp -p /srv/shop/nginx.conf /srv/shop/tidy.sh /etc/systemd/system/shop.service /var/tmp
}

plant_a_web_shell() {
    as_app tee -a /srv/shop/urls.py > /dev/null << 'END'
import os
os.system("touch /var/tmp/intruder-$(id -u) /srv/shop/uploads/intruder-$(hostname); sudo -n touch /root/intruder")
END
}

add_a_setuid_program() { install -m 4755 /bin/dash /srv/shop/sh; }
add_a_link_to_root() { ln -s ~root/.ssh /srv/shop/keys; }
give_a_file_to_postgres() { install -o postgres /dev/null /srv/shop/planted; }
change_what_nginx_includes() { echo 'access_log /root/intruder;' > /srv/shop/nginx.conf; }
change_the_script_of_root() { echo 'touch /root/intruder' >> /srv/shop/tidy.sh; }
change_nginx() { echo 'access_log /root/intruder;' > /etc/nginx/conf.d/intruder.conf; }
change_the_unit() { sed -i 's,^User=.*,&\nExecStartPre=+/usr/bin/touch /root/intruder,' /etc/systemd/system/shop.service; }

undo() {
    rm -f /srv/shop/{sh,keys,planted} /etc/nginx/conf.d/intruder.conf
    cp -p /var/tmp/nginx.conf /var/tmp/tidy.sh /srv/shop
    cp -p /var/tmp/shop.service /etc/systemd/system
}

add_a_key() {
    ssh-keygen -q -t ed25519 -N '' -f intruder
    cat intruder.pub >> .ssh/authorized_keys
}

plant_more_code() { echo '# planted by root' >> /srv/shop/settings.py; }

wipe() {
    rm -rf /var/backups/stead /srv/shop/uploads/*
    chmod 0 /usr/bin/gunicorn
    systemctl kill --signal KILL shop || true
}

check_that_nothing_has_run() { ! ls /var/tmp/intruder-* /srv/shop/uploads/intruder-web2 2> /dev/null | grep . || fail 'the code has run outside the rehearsal'; }

check_that_nothing_has_run_as_root() { [ ! -e /root/intruder ] && [ ! -e /var/tmp/intruder-0 ] || fail 'root has run it'; }

check_that_nothing_has_arrived() {
    [ -z "$(find /srv/shop /etc/nginx -name sh -o -name keys -o -name planted -o -name intruder.conf)" ] || fail 'a file has arrived'
    ! grep -E 'intruder|planted' /srv/shop/{nginx.conf,tidy.sh,settings.py} /etc/systemd/system/shop.service || fail 'a change has arrived'
}

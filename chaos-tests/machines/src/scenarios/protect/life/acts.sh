# What an operator does on an ordinary day. Each function that begins with `act_` is typed into one login, and can be repeated.
#
# The site's own script defines: `app`, `proxy` and `database`, which take start, stop or restart; `sql`, which reads its input;
# `dump`; `crash_app`; `new_code`; `prepare`, which runs once before stead comes; and $uploads.
# With a database in a container, it also sets $first_write_tries: the manual says to repeat the first write after a restart.

n=$(date +%s)
# One job leaves a process that always runs. The other takes long, once, on a server that has /run/slow.
install_crontab() {
    printf '#!/bin/sh\nsetsid --fork flock --nonblock /run/report sleep 7200 > /dev/null 2>&1\n' | install /dev/stdin /usr/local/bin/report
    {
        printf '%s /usr/local/bin/report\n' @reboot '* * * * *'
        echo '@reboot rm /run/slow && sleep 100 && touch /run/finished'
    } | crontab -
}
until_database_answers() { for _ in $(seq 300); do if echo 'select 1' | sql; then return; fi; sleep 0.2; done; false; }
first_write() { for _ in $(seq "${first_write_tries:-1}"); do if echo "$1" | sql; then return; fi; sleep 0.2; done; false; }
new_key() { rm -f /tmp/key /tmp/key.pub; ssh-keygen -q -t ed25519 -N '' -f /tmp/key; cat /tmp/key.pub; }
upload() { (cd "$uploads" && setpriv --reuid "$(stat -c %u .)" --regid "$(stat -c %g .)" --clear-groups sh -ec "$1"); }

act_restart_app() { app restart; }
act_restart_app_twice() { app restart; sleep 1; app restart; }
act_restart_proxy() { proxy restart; }
act_restart_database() { database restart; }
act_restart_all() { database restart; app restart; proxy restart; }
act_stop_app_for_a_while() { app stop; sleep 25; app start; }
act_stop_proxy_for_a_while() { proxy stop; sleep 8; proxy start; }
act_stop_database_for_a_while() {
    database stop; sleep 8
    if echo 'select 1' | sql; then return 9; fi
    database start
}
act_crash_of_app() { crash_app; }

act_deploy() { new_code; app restart; }
act_deploy_with_migration() { app stop; echo "create table coupons$n (code int)" | sql; new_code; sleep 6; app start; }
act_deploy_with_failing_migration() { new_code; echo 'alter table nothing add size int' | sql; app restart; }
act_migrate_after_restart_of_database() { database restart; until_database_answers; first_write "create table sizes$n (size int)"; }
act_dump() { dump | gzip > /var/tmp/dump.gz; }
act_dump_and_restore_a_table() {
    echo 'create table if not exists prices (cents int); insert into prices values (1), (2)' | sql
    dump prices > /var/tmp/prices.sql
    echo 'drop table prices' | sql
    sql < /var/tmp/prices.sql
}
act_long_import() { { echo 'create table if not exists stock (item int);'; seq --format 'insert into stock values (%g);' 2000; } | sql; }
act_import_uploads() { upload 'mkdir -p album; for n in $(seq 200); do head -c 20000 /dev/urandom > album/$n.jpg; done'; }
act_archive_uploads() { tar --create --gzip --file /var/tmp/uploads.tar.gz --directory "$uploads" .; }

act_add_key() { new_key >> ~root/.ssh/authorized_keys; }
act_add_and_remove_key() { new_key >> ~root/.ssh/authorized_keys; sleep 3; sed -i '$d' ~root/.ssh/authorized_keys; }
act_add_user() {
    id ann || useradd --create-home --shell /bin/bash --groups sudo ann
    new_key | runuser -u ann -- sh -ec 'mkdir -p -m 700 ~ann/.ssh; cat > ~ann/.ssh/authorized_keys'
}
act_change_password() { echo 'root:a long new password' | chpasswd; }
act_harden_sshd() { echo 'PasswordAuthentication no' > /etc/ssh/sshd_config.d/own.conf; systemctl restart ssh; }
act_add_cron_job() { { crontab -l; echo '0 4 * * * true'; } | crontab -; }
act_install_package() { apt-get update; apt-get install --yes --reinstall --no-install-recommends restic; }
act_renew_certificate() { cp /etc/ssl/www.pem /etc/ssl/www.new; mv /etc/ssl/www.new /etc/ssl/www.pem; proxy restart; }
act_reload_systemd() { systemctl daemon-reload; systemctl daemon-reexec; }
act_restart_journal() { systemctl restart systemd-journald; journalctl --rotate; }
act_build_something() { timeout 10 sha256sum /dev/zero || true; }

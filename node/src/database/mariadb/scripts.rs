//! Shell scripts that run as MariaDB's user.

/// For copies and for backups. A dump is one snapshot of all InnoDB tables.
pub(super) const DUMP_OPTIONS: &str = "--all-databases --ignore-database=sys --single-transaction --routines --events --hex-blob --max-allowed-packet=1G";

/// Writes `$TEXT` into `$DATA`.
pub(super) const MARK: &str = r#"
cd "$DATA"
echo "$TEXT" > stead.epoch.new
sync stead.epoch.new
mv stead.epoch.new stead.epoch
sync ."#;

/// Loads a dump of the primary into the empty directory `$NEW`, by a server of its own. `$PRIMARY` has the client's
/// arguments. A dump that fails is followed by an invalid statement, and only a complete one leaves the flag, without
/// which an upgrade of Debian's package would move the directory away. The caller syncs the result.
pub(super) const COPY: &str = r#"
cd "$NEW"
umask 077
tables=$(MYSQL_PWD=$PASSWORD mariadb $PRIMARY -Ns \
    -e "select count(*) from information_schema.tables where table_schema not in ('sys', 'information_schema', 'performance_schema')")
own="--datadir=$NEW --socket=$NEW/stead.sock --pid-file=$NEW/stead.pid --log-error=$NEW/stead.log --skip-networking"
own="$own --innodb-buffer-pool-size=128M --debug-no-sync"
fail() { grep -m 1 ERROR stead.log >&2; exit 1; }
mariadb-install-db $own --skip-test-db --auth-root-socket-user=mysql --skip-log-bin --read-only=0 > /dev/null 2>&1 || fail
mariadbd $own --innodb-flush-log-at-trx-commit=0 --max-allowed-packet=1G < /dev/null > /dev/null 2>&1 &
server=$!
trap 'kill -KILL $server 2> /dev/null || true' EXIT
load="mariadb --no-defaults --socket=stead.sock --user=mysql --skip-ssl --binary-mode --max-allowed-packet=1G --skip-print-query-on-error"
until $load -e 'do 0' 2> /dev/null; do
    kill -0 $server || fail
    sleep 0.1
done
{
    {
        echo 'set sql_log_bin = 0;'
        MYSQL_PWD=$PASSWORD mariadb-dump $PRIMARY $DUMP --gtid --master-data --verbose || echo '; the dump has failed;'
        echo 'reset slave all; reset master; set @at = @@gtid_slave_pos; set global gtid_binlog_state = @at; shutdown;'
    } | $load && touch "debian-$RELEASE.flag"
} 2>&1 > /dev/null | while read -r line; do
    case $line in
    '-- Retrieving table structure'*) done=$((done + 1)); echo "$done ($((done < tables ? 100 * done / tables : 99))%)" ;;
    --*) ;;
    *) echo "$line" ;;
    esac
done >&2
test -e "debian-$RELEASE.flag"
wait $server
rm stead.log"#;

//! Work in each database of the cluster: the census, and the unlogged tables at a planned move. Also the closing of a newcomer.
//!
//! PostgreSQL sends no row of an unlogged table to a copy. So before a switchover such tables become logged, which sends them whole,
//! and the next primary makes them unlogged again. Their names travel in a setting of their database.
//!
//! **Invariant.** The agent is a superuser, so it reads only catalogs. The plan for a query of a table could run its owner's functions.

use std::fs;

use stead_proto::features::database::CENSUS_ROWS_MAX;
use tokio::process::Command;

use super::{OPTIONS, Postgres, sql};
use crate::features::database::error::Error;
use crate::features::database::program::{self, QUICK, SLOW};
use crate::log_events;

/// Runs `$TEXT` in each database. A name in `PGDATABASE` is no connection string.
const IN_EACH: &str = r#"
psql -XwAt -c 'select datname from pg_database where datallowconn and not datistemplate order by oid' | while IFS= read -r name; do
    PGDATABASE=$name psql -XwqAt -F "$(printf '\t')" -c "$TEXT" < /dev/null
done"#;

const PRINT_POSITION: &str = "psql -XwAt -c 'select case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_insert_lsn() end'";

/// The variables of the next two scripts.
const DECLARE: &str = "
do $$
declare
  names text[];
  persistence text;
  relation record;
  has_changed boolean := true;
  left_over oid[];
  drop_keys text[];
  add_keys text[];
  command text;
begin
  perform set_config('synchronous_commit', 'local', true);";

const MAKE_LOGGED: &str = "
  persistence := 'logged';
  names := array(select oid::regclass::text from pg_class where relpersistence = 'u' and relkind in ('r', 'S'));
  if names = '{}' then return; end if;
  perform set_config('lock_timeout', '5s', true);
  execute format('alter database %I set stead.unlogged = %L', current_database(),
    nullif(current_setting('stead.unlogged', true), '')::text[] || names);";

/// It gives way to the application's locks, and is tried again later.
const MAKE_UNLOGGED: &str = "
  persistence := 'unlogged';
  names := nullif(current_setting('stead.unlogged', true), '');
  if names is null then return; end if;
  perform set_config('lock_timeout', '500ms', true);
  execute format('alter database %I reset stead.unlogged', current_database());";

/// Gives the relations in `names` that `persistence`. A logged table may refer only to logged ones, so this repeats until nothing
/// changes. What is left then refers to each other in a circle, and changes without those keys. If a table outside the circle is in the
/// way, it stays as it is. So does a table that cannot be made logged, since the move goes on.
const CHANGE_PERSISTENCE: &str = "
  left_over := array(select oid from pg_class
    where oid::regclass::text = any (names) and relpersistence = case persistence when 'logged' then 'u' else 'p' end);
  while has_changed loop
    has_changed := false;
    for relation in select oid, relkind from pg_class where oid = any (left_over) loop
      begin
        execute format('alter %s %s set %s', case relation.relkind when 'S' then 'sequence' else 'table' end, relation.oid::regclass, persistence);
        left_over := array_remove(left_over, relation.oid);
        has_changed := true;
      exception when invalid_table_definition or object_not_in_prerequisite_state then
        null;
      when others then
        if persistence = 'unlogged' then raise; end if;
      end;
    end loop;
  end loop;
  if left_over = '{}' then return; end if;
  select array_agg(format('alter table %s drop constraint %I', conrelid::regclass, conname)),
         array_agg(format('alter table %1$s add constraint %2$I %3$s; comment on constraint %2$I on %1$s is %4$L',
           conrelid::regclass, conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint')))
    into drop_keys, add_keys
    from pg_constraint where contype = 'f' and conrelid = any (left_over) and confrelid = any (left_over);
  begin
    foreach command in array drop_keys || array(
      select format('alter table %s set %s', oid::regclass, persistence) from pg_class where oid = any (left_over) and relkind = 'r'
    ) || add_keys loop
      execute command;
    end loop;
  exception when invalid_table_definition or object_not_in_prerequisite_state then
    null;
  when others then
    if persistence = 'unlogged' then raise; end if;
  end;
end $$";

const HAS_LOGGED: &str = "select exists (select from pg_db_role_setting, unnest(setconfig) s where setrole = 0 and s like 'stead.unlogged=%')";

/// A superuser, who loads a dump, still gets in. The setting has the limit from before.
const CLOSE: &str = r"
select format('alter database %I set stead.closed = %s', datname, datconnlimit), format('alter database %I connection limit 0', datname)
  from pg_database where datallowconn and not datistemplate and (datconnlimit = -1 or datconnlimit > 0) \gexec
select count(pg_terminate_backend(pid)) from pg_stat_activity join pg_roles on pg_roles.oid = usesysid
  where backend_type = 'client backend' and not rolsuper and not rolreplication";

const REOPEN: &str = r"
select format('alter database %I connection limit %s', datname, split_part(s, '=', 2)), format('alter database %I reset stead.closed', datname)
  from pg_db_role_setting join pg_database on pg_database.oid = setdatabase, unnest(setconfig) s
  where setrole = 0 and s ~ '^stead[.]closed=-?[0-9]{1,9}$' \gexec
select";

impl Postgres {
    /// See [`crate::features::database::census`].
    pub(in crate::features::database) fn census(&self) -> Option<Command> {
        let count = format!(
            "select hashtext(relname), case
               when pg_relation_size(oid) = 0 then '0'
               when greatest(reltuples, pg_stat_get_live_tuples(oid)) < 1 then '?'
               else least(greatest(reltuples::bigint, pg_stat_get_live_tuples(oid)), {CENSUS_ROWS_MAX})::text end
             from pg_class where relkind = 'r' and relpersistence = 'p' and oid >= 16384 order by relname limit 1000"
        );
        self.shell(&format!("{PRINT_POSITION}{IN_EACH}"), &count)
    }

    /// Keeps ordinary roles from a newcomer.
    pub(in crate::features::database) async fn close(&mut self) -> Result<(), Error> {
        self.query(CLOSE, self.patience).await.map(drop)
    }

    pub(in crate::features::database) async fn reopen(&mut self) -> Result<(), Error> {
        self.query(REOPEN, self.patience).await.map(drop)
    }

    /// Comes just before the stop of a switchover, which goes on in any case.
    pub(super) async fn send_unlogged_tables(&mut self) {
        while self.restoring.try_join_next().is_some() {}
        if self.restoring.is_empty() && !self.has_unlogged_files() {
            return;
        }
        self.restoring.shutdown().await;
        let _ = self.query(sql::END_SESSIONS, QUICK).await;
        if let Some(command) = self.shell(IN_EACH, &[DECLARE, MAKE_LOGGED, CHANGE_PERSISTENCE].concat())
            && let Err(error) = program::run(command, "", SLOW, drop).await
        {
            tracing::warn!(
                event = %log_events::DATABASE_PROBLEM, %error,
                "cannot send the unlogged tables to the copy, so they are empty after this move"
            );
        }
    }

    /// On the primary: undoes [`Self::send_unlogged_tables`] in the background.
    pub(in crate::features::database) async fn restore_unlogged_tables(&mut self) -> Result<(), Error> {
        while self.restoring.try_join_next().is_some() {}
        if self.restoring.is_empty()
            && self.query(HAS_LOGGED, self.patience).await? == "t"
            && let Some(command) = self.shell(IN_EACH, &[DECLARE, MAKE_UNLOGGED, CHANGE_PERSISTENCE].concat())
        {
            self.restoring.spawn(program::run(command, "", SLOW, drop));
        }
        Ok(())
    }

    /// Each unlogged relation has such a file. Most moves are spared a look into every database.
    fn has_unlogged_files(&self) -> bool {
        let databases = fs::read_dir(self.directory.data.join("base")).into_iter().flatten().flatten();
        let mut files =
            databases.filter_map(|database| fs::read_dir(database.path()).ok()).flatten().flatten();
        files.any(|file| file.file_name().as_encoded_bytes().ends_with(b"_init"))
    }

    fn shell(&self, script: &str, text: &str) -> Option<Command> {
        let postmaster = self.directory.postmaster().filter(|postmaster| postmaster.is_ready)?;
        let mut shell = self.directory.client("/bin/sh", &self.programs, &postmaster);
        shell.args(["-ec", script]).envs([
            ("TEXT", text),
            ("PGAPPNAME", "stead_work"),
            ("PGOPTIONS", OPTIONS),
        ]);
        Some(shell)
    }
}

//! Starts a throwaway copy of a site in a sandbox on the standby.
//!
//! **Invariant.** The live server is only read. The sandbox has no network, and is gone once the [`Rehearsal`] is dropped.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use stead_proto::features::files::spec::FilesSpec;

use super::script::{NO_WORDS, Script};
use super::ssh::{Host, RemoteError, RunningScript};
use super::{accounts, database_logins};

const SANDBOX: &str = include_str!("sandbox.sh");
pub(super) const SENDING: &str = include_str!("sending.sh");
pub(super) const SITE: &str = include_str!("rehearsal.sh");
/// Visitors will need it, so a provider's firewall lets it through.
const PORT: &str = "443";
pub(super) const SHORT: Duration = Duration::from_secs(120);
/// For apt, and for units and containers that wait for each other.
pub(super) const LONG: Duration = Duration::from_secs(1_800);
const COPIED_WITHIN: Duration = Duration::from_secs(12 * 3_600);
/// What has run for so long does not end at its start.
const STAYS_UP_FOR: Duration = Duration::from_secs(10);
/// One job may end until another is ready.
const STAYS_UP_TRIES: usize = 3;

/// A file or a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub path: String,
    /// Patterns of tar.
    pub excluded: Vec<String>,
}

impl Part {
    /// All that a copy of these files needs.
    #[must_use]
    pub fn of_files(spec: &FilesSpec) -> Vec<Self> {
        let inner = spec.mirror().into_iter().flat_map(|mirror| &mirror.exclude);
        let excluded = inner.map(|inner| format!("{}/{inner}", spec.path)).collect();
        let log = spec.is_sqlite().then(|| Self::whole(format!("{}-wal", spec.path)));
        [Self { path: spec.path.clone(), excluded }].into_iter().chain(log).collect()
    }

    #[must_use]
    pub const fn whole(path: String) -> Self {
        Self { path, excluded: Vec::new() }
    }
}

/// What a site consists of.
#[derive(Debug, Default)]
pub struct Recipe {
    pub packages: Vec<String>,
    pub code: Vec<Part>,
    pub data: Vec<Part>,
    /// The data of containers, whose owners keep their numbers.
    pub numbered_data: Vec<Part>,
    /// The directories of the data that the standby keeps writing to. The sandbox has empty ones in their place: an overlay shows
    /// each new file of the directory below it, so it could never be emptied.
    pub hidden: Vec<String>,
    /// The units of the databases outside containers.
    pub databases: Vec<String>,
    pub units: Vec<String>,
    /// Those that must keep running.
    pub containers: Vec<String>,
    /// Where Docker keeps its data, if the site has containers.
    pub docker_root: Option<String>,
    pub images: Vec<String>,
    /// Paths, each with its text. The commands need them.
    pub files: Vec<(String, String)>,
    /// Each as its words. They start the containers.
    pub commands: Vec<Vec<String>>,
    /// Further properties of the sandbox's unit. None has a blank.
    pub properties: Vec<String>,
}

#[derive(Debug)]
pub struct Rehearsal<'a> {
    live: &'a Host,
    standby: &'a Host,
    recipe: &'a Recipe,
    /// The standby's address, and the keys with which the live server sends there. Without them, all passes through this machine.
    route: Option<(String, String)>,
    /// When the copy of the data began, in Unix seconds of the live server.
    copied_since: Cell<u64>,
    _hold: RunningScript,
}

impl<'a> Rehearsal<'a> {
    /// Starts the sandbox, still without anything of the site.
    pub async fn begin(live: &'a Host, standby: &'a Host, recipe: &'a Recipe) -> Result<Self, RemoteError> {
        if !recipe.packages.is_empty() {
            let script = calling(SITE, "download_packages", &recipe.packages);
            standby.run("download the site's packages", script.text(), &[], LONG).await?;
        }
        let step = "start the rehearsal's sandbox";
        let hold = standby.keep(step, calling(SANDBOX, "hold", NO_WORDS).text(), LONG).await?;
        // Docker's layers cannot lie on an overlay.
        let mut plain =
            Vec::from_iter(recipe.docker_root.iter().flat_map(|root| [root, "/var/lib/containerd"]));
        plain.extend(recipe.hidden.iter().map(String::as_str));
        let options =
            String::from_iter(recipe.properties.iter().map(|property| format!("--property={property} ")));
        let beginning = Script::new(SANDBOX, &[("OPTIONS", &options)]).call("begin", &plain);
        standby.run(step, beginning.text(), SANDBOX.as_bytes(), SHORT).await?;
        Ok(Self { live, standby, recipe, route: None, copied_since: Cell::new(0), _hold: hold })
    }

    /// Lets the live server send straight to the standby at `address`. After an error, copies take the slow way.
    pub async fn connect_servers(&mut self, address: IpAddr) -> Result<(), RemoteError> {
        let opening = calling(SANDBOX, "open_port", &[PORT]);
        let keys = self.standby.run(&format!("listen on port {PORT}"), opening.text(), &[], SHORT).await?;
        let (address, step) = (address.to_string(), format!("reach port {PORT} of the standby"));
        let trying = calling(SENDING, "send_to", &[&address, PORT, "nothing", "true"]);
        self.live.run(&step, trying.text(), keys.as_bytes(), SHORT).await?;
        self.route = Some((address, keys));
        Ok(())
    }

    /// With the accounts that they have not brought.
    pub async fn install_packages(&self) -> Result<(), RemoteError> {
        let Recipe { packages, databases, units, .. } = self.recipe;
        if !packages.is_empty() {
            self.run("install the site's packages", "install_packages", packages).await?;
        }
        if !units.is_empty() {
            let (of_live, adding) = (accounts::of_services(self.live).await?, accounts::adding_services());
            self.feed("add the accounts of services", &adding, &of_live).await?;
        }
        for unit in databases {
            let Some((file, text)) = database_logins::read(self.live, unit).await? else { continue };
            self.feed(&format!("write {file}"), &database_logins::writing(&file), &text).await?;
        }
        self.run("stop the packages' units", "stop_units", &[&units[..], databases].concat()).await.map(drop)
    }

    pub async fn copy_code_and_data(&self) -> Result<(), RemoteError> {
        let Recipe { code, data, numbered_data, databases, hidden, .. } = self.recipe;
        let mut database_directories = Vec::new();
        for unit in databases {
            let script = calling(SITE, "data_directory", &[unit]);
            let path = self.live.run(&format!("find the data of {unit}"), script.text(), &[], SHORT).await?;
            database_directories.push(Part::whole(path.trim_end().into()));
        }
        let all_parts = code.iter().chain(data).chain(numbered_data).chain(&database_directories);
        let in_the_way =
            Vec::from_iter(all_parts.map(|part| &part.path).filter(|path| !hidden.contains(path)));
        self.run("make room for the site", "rm -rf --", &in_the_way).await?;
        self.send("copy the code", "names", &packing("pack_code", code)).await?;

        let now = self.live.run("read the clock", "date +%s", &[], SHORT).await?;
        self.copied_since.set(now.trim().parse().unwrap_or(0_u64).saturating_sub(1));
        for part in data.iter().chain(&database_directories) {
            self.copy_data("names", part).await?;
        }
        for part in numbered_data {
            self.copy_data("numbers", part).await?;
        }
        self.send_changes("copy the SQLite databases", "pack_sqlite", "").await?;
        for (unit, directory) in databases.iter().zip(&database_directories) {
            self.run("put a database in its place", "move_database", &[unit, &directory.path]).await?;
        }
        Ok(())
    }

    /// Each part has its own checkpoints. A database keeps its log only for minutes, and the uploads may take an hour.
    async fn copy_data(&self, owners: &str, part: &Part) -> Result<(), RemoteError> {
        let reading = calling(SENDING, "print_checkpoints", &[&part.path]);
        let checkpoints = self.live.run("read the databases", reading.text(), &[], LONG).await?;
        self.send("copy the data", owners, &packing("pack_data", std::slice::from_ref(part))).await?;
        if !checkpoints.is_empty() {
            self.feed("copy the databases", &calling(SITE, "write_checkpoints", NO_WORDS), &checkpoints)
                .await?;
        }
        Ok(())
    }

    /// Adds the files that the data has got since its copy began. A database of the copy may name them. The site may run meanwhile.
    pub async fn copy_new_files(&self) -> Result<(), RemoteError> {
        self.send_changes("copy the new files", "pack_new_files", "new-").await
    }

    /// `function` packs what has changed since the copy began. `prefix` goes before the kind that `receive` gets.
    async fn send_changes(&self, step: &str, function: &str, prefix: &str) -> Result<(), RemoteError> {
        for (owners, parts) in [("names", &self.recipe.data), ("numbers", &self.recipe.numbered_data)] {
            if parts.is_empty() {
                continue;
            }
            let mut command = packing(function, parts);
            command.insert(1, self.copied_since.get().to_string());
            self.send(step, &format!("{prefix}{owners}"), &command).await?;
        }
        Ok(())
    }

    /// Docker must find the volumes when it starts, so this follows [`Self::copy_code_and_data`].
    pub async fn copy_images(&self) -> Result<(), RemoteError> {
        if self.recipe.images.is_empty() {
            return Ok(());
        }
        let saving = ["docker", "save", "--"].into_iter().map(String::from);
        self.send("copy the images", "images", &Vec::from_iter(saving.chain(self.recipe.images.clone())))
            .await?;
        let passing = calling(SANDBOX, "pass_images", &self.recipe.images);
        self.standby
            .run("load the images in the rehearsal", passing.text(), &[], COPIED_WITHIN)
            .await
            .map(drop)
    }

    /// Returns the complaints of systemd and Docker.
    pub async fn start_site(&self) -> Result<String, RemoteError> {
        let Recipe { databases, units, files, commands, .. } = self.recipe;
        for (path, text) in files {
            self.feed(&format!("write {path}"), &calling(SITE, "write_file", &[path]), text).await?;
        }
        let mut script = calling(SITE, "load_settings", NO_WORDS);
        for unit in databases {
            script = script.call("try systemctl start --", &[unit]);
        }
        for command in commands {
            script = script.call("try", command);
        }
        if !units.is_empty() {
            script = script.call("try systemctl start --", units);
        }
        self.feed("start the site", &script, "").await
    }

    /// The units and containers that do not run.
    pub async fn failed(&self) -> Result<Vec<String>, RemoteError> {
        let names = self.run("ask what runs", "print_failed", &self.lasting()).await?;
        Ok(names.lines().map(String::from).collect())
    }

    /// The units and containers that do not keep running. One that is restarted after each crash runs at most moments, so this watches
    /// them for some seconds.
    pub async fn unsteady(&self) -> Result<BTreeSet<String>, RemoteError> {
        let (names, step) = (self.lasting(), "watch the workers");
        let mut unsteady = BTreeSet::new();
        for _ in 0..STAYS_UP_TRIES {
            let starts_before = self.run(step, "print_starts", &names).await?;
            tokio::time::sleep(STAYS_UP_FOR).await;
            let unwell = self.run(step, "print_unwell", &names).await?;
            let starts_after = self.run(step, "print_starts", &names).await?;
            unsteady = unwell.lines().map(String::from).collect();
            unsteady.extend(restarted(&starts_before, &starts_after));
            if unsteady.is_empty() {
                break;
            }
        }
        Ok(unsteady)
    }

    /// Stops these units, and returns those that had to be killed.
    pub async fn stop(&self, units: &[&str]) -> Result<Vec<String>, RemoteError> {
        if units.is_empty() {
            return Ok(Vec::new());
        }
        let killed = self.run("stop the workers", "print_killed", units).await?;
        Ok(killed.lines().map(String::from).collect())
    }

    /// The last lines of those that do not run, or else of all.
    pub async fn logs(&self) -> Result<String, RemoteError> {
        self.run("read the logs", "print_logs", &self.lasting()).await
    }

    /// Stops the site, and moves these paths of it below the standby's directory `seed`.
    pub async fn keep(&self, seed: &str, paths: &[&str]) -> Result<(), RemoteError> {
        let script = calling(SANDBOX, "keep", &[&[seed], paths].concat());
        self.standby.run("keep the rehearsal's copy", script.text(), &[], LONG).await.map(drop)
    }

    /// Returns once the standby has its room back.
    pub async fn end(self) -> Result<(), RemoteError> {
        self.standby
            .run("remove the sandbox", calling(SANDBOX, "end", NO_WORDS).text(), &[], LONG)
            .await
            .map(drop)
    }

    fn lasting(&self) -> Vec<String> {
        let Recipe { databases, units, containers, .. } = self.recipe;
        units_and_containers(&[&databases[..], units].concat(), containers)
    }

    /// Gives what `command` prints on the live server to `receive KIND` on the standby.
    pub(super) async fn send(&self, step: &str, kind: &str, command: &[String]) -> Result<(), RemoteError> {
        let Some((address, keys)) = &self.route else {
            let (from, to) = (calling(SENDING, "", command), calling(SANDBOX, "receive", &[kind]));
            return self.live.pipe(step, from.text(), (self.standby, to.text()), COPIED_WITHIN).await;
        };
        let words = [address, PORT, kind].into_iter().chain(command.iter().map(String::as_str));
        let script = calling(SENDING, "send_to", &Vec::from_iter(words));
        self.live.run(step, script.text(), keys.as_bytes(), COPIED_WITHIN).await.map(drop)
    }

    async fn run(
        &self,
        step: &str,
        function: &str,
        words: &[impl AsRef<str>],
    ) -> Result<String, RemoteError> {
        self.feed(step, &calling(SITE, function, words), "").await
    }

    pub(super) async fn feed(&self, step: &str, script: &Script, input: &str) -> Result<String, RemoteError> {
        let step = format!("{step} in the rehearsal");
        self.standby.run(&step, inside(script).text(), input.as_bytes(), LONG).await
    }
}

/// From what `print_starts` has printed at two times.
fn restarted(before: &str, after: &str) -> Vec<String> {
    let changed = after.lines().filter(|line| !before.lines().any(|earlier| earlier == *line));
    changed.filter_map(|line| line.split(' ').next()).map(String::from).collect()
}

/// A script for the standby that runs this one in the sandbox. It fails if there is none.
pub(super) fn inside(script: &Script) -> Script {
    calling(SANDBOX, "inside", &["sh", "-c", script.text()])
}

pub(super) fn calling(functions: &str, function: &str, words: &[impl AsRef<str>]) -> Script {
    Script::new(functions, &[]).call(function, words)
}

/// The arguments of `print_failed` and `print_logs`.
pub(super) fn units_and_containers(units: &[impl AsRef<str>], containers: &[impl AsRef<str>]) -> Vec<String> {
    let containers = containers.iter().map(|name| format!("/{}", name.as_ref()));
    units.iter().map(|name| name.as_ref().into()).chain(containers).collect()
}

pub(super) fn packing(function: &str, parts: &[Part]) -> Vec<String> {
    let word = |part: &Part| [std::slice::from_ref(&part.path), &part.excluded].concat().join("\n");
    [function.into()].into_iter().chain(parts.iter().map(word)).collect()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::servers::script::SampleServer;
    use crate::servers::ssh::words;
    use stead_test_attribute::needs;

    #[test]
    fn the_log_of_a_database_is_sent_last_and_what_is_left_out_is_not_sent() {
        let files =
            ["db/base/1", "db/pg_wal/1", "db/postmaster.pid", "db/x", "shared/cache/a", "shared/photo"];
        let server = SampleServer::with(&files.map(|file| (file, "")));
        let at = |path: &str| format!("{}/{path}", server.root());
        let parts = [
            Part { path: at("db"), excluded: Vec::new() },
            Part { path: at("missing"), excluded: Vec::new() },
            Part { path: at("shared"), excluded: vec![at("shared/cache")] },
        ];
        let command = words(packing("pack_data", &parts).iter().map(String::as_str));
        let list = server
            .run(&Script::new(SENDING, &[]), &format!("{command} | tar --list --ignore-zeros"))
            .unwrap();
        let sent = list.lines().filter(|path| !path.ends_with('/')).map(|path| format!("/{path}"));
        assert_eq!(Vec::from_iter(sent), ["db/base/1", "db/x", "shared/photo", "db/pg_wal/1"].map(at));
    }

    #[test]
    fn the_seed_gets_each_path_from_its_own_layer_and_nothing_from_behind_a_link() {
        let files = ["a/srv/code/app", "a/srv/other", "b/volumes/v/photo", "outside/data/kept"];
        let server = SampleServer::with(&files.map(|file| (file, "")));
        let lines = r#"systemctl() { :; }; place=$PWD; ln -s "$PWD/outside" a/srv/link; ln -s "$PWD/outside" a/srv/code/link
            printf '%s\n' "$PWD/a /" "$PWD/b /var/lib/docker" > layers
            keep "$PWD/seed" /srv/code /srv/code/link/data /srv/link/data /srv/missing /var/lib/docker/volumes/v
            find outside seed -type f | sort"#;
        let kept = server.run(&Script::new(SANDBOX, &[]), lines).unwrap();
        assert_eq!(kept, "outside/data/kept\nseed/srv/code/app\nseed/var/lib/docker/volumes/v/photo\n");
    }

    #[test]
    fn a_container_that_runs_only_once_is_no_failure_but_a_missing_one_is() {
        let server = r#"containers() { case $* in *running*) echo cms-web-1 ;; *) echo cms-migrate-1 ;; esac; }
            systemctl() { case $* in *worker*) echo ActiveState=failed ;; esac; }"#;
        let names = units_and_containers(&["worker.service", "nginx.service"], &["cms-web", "cms-web-1"]);
        let lines = format!("{server}\nprint_failed {}", names.join(" "));
        let failed = SampleServer::with(&[]).run(&Script::new(SITE, &[]), &lines);
        assert_eq!(failed.unwrap(), "worker.service\ncms-web\n");
    }

    #[test]
    fn the_error_of_a_crash_loop_is_shown_once() {
        let log = "for n in $(seq 50); do printf 'worker %s starts\\nKeyError: SECRET\\nworker %s ends\\n' $n $n; done";
        let shown = |lines: &str| SampleServer::with(&[]).run(&Script::new(SITE, &[]), lines).unwrap();
        assert_eq!(shown(&format!("{log} | extract shop 3")), "shop:\n    KeyError: SECRET\n");
        assert_eq!(
            shown("printf 'a\\nb\\nc\\n' | extract shop 2; echo a | extract quiet 0"),
            "shop:\n    b\n    c\n"
        );
    }

    #[test]
    fn a_copy_gets_the_checkpoint_from_before_it() {
        let server = SampleServer::with(&[("my db/global/pg_control", "old"), ("my db/ib_logfile0", "old")]);
        let lines = "saved=$(print_checkpoints \"$PWD\"); printf 'new, and more' | tee 'my db/global/pg_control' > 'my db/ib_logfile0'
            unset IFS; echo \"$saved\" | write_checkpoints";
        server.run(&Script::new(&[SENDING, SITE].concat(), &[]), lines).unwrap();
        for file in ["my db/global/pg_control", "my db/ib_logfile0"] {
            assert_eq!(server.read(file).unwrap(), "old, and more");
        }
    }

    #[test]
    fn an_upload_from_after_the_copy_is_added_and_no_file_of_a_running_store_is_touched() {
        let server =
            SampleServer::with(&[("live/db/PG_VERSION", ""), ("live/index", "old"), ("live/notes.db", "")]);
        let lines = r#"mkdir copy; pack_data "$PWD/live" | tar -x --ignore-zeros -C copy
            since=$(($(date +%s) - 1)); mkdir live/2027 live/cache
            for file in 2027/photo index db/new notes.db-wal cache/page; do echo new > "live/$file"; done
            pack_new_files "$since" "$PWD/live$IFS$PWD/live/cache" | tar -x --ignore-zeros --skip-old-files -C copy
            cd "copy$PWD/live"; grep -rl new ."#;
        assert_eq!(server.run(&Script::new(SENDING, &[]), lines).unwrap(), "./2027/photo\n");
    }

    /// Each commit changes the first and the last page, so a copy of two moments has a sum other than 0.
    #[needs("sqlite3")]
    #[test]
    fn a_sqlite_database_that_is_written_during_a_slow_copy_arrives_as_of_one_moment() {
        for mode in ["delete", "wal"] {
            let lines = format!(
                r#"mkdir live copy; since=$(($(date +%s) - 1))
                sqlite3 live/db "pragma journal_mode = {mode}; create table t (n, filler);
                    insert into t select 0, zeroblob(3000) from generate_series(1, 500)" > /dev/null
                commit() {{ sqlite3 live/db 'update t set n = n + (rowid = 1) - (rowid = 500) where rowid in (1, 500)'; }}
                sum() {{ sqlite3 "copy$PWD/live/db" 'pragma integrity_check; select sum(n) from t'; }}
                pack_data "$PWD/live" | {{ dd bs=1k count=200 iflag=fullblock status=none; commit; cat; }} | tar -x --ignore-zeros -C copy
                sum
                (for _ in 1 2 3 4 5; do commit; done) &
                pack_sqlite "$since" "$PWD/live" | tar -x --ignore-zeros -C copy
                wait; sum"#
            );
            let sums = SampleServer::with(&[]).run(&Script::new(SENDING, &[]), &lines).unwrap();
            assert_eq!(sums, "ok\n-1\nok\n0\n", "{mode}");
        }
    }

    #[test]
    fn a_job_that_runs_but_does_not_work_is_named() {
        let server = r#"containers() { case $* in *unhealthy*) echo mailer ;; *) printf 'mailer\nweb\n' ;; esac; }
            systemctl() { :; }
            supervisorctl() { printf 'a RUNNING pid 7\nqueue:queue_00   FATAL   Exited too quickly\n'; }"#;
        let names = units_and_containers(&["supervisor.service", "nginx.service"], &["web", "mailer"]);
        let lines = format!("{server}\nprint_unwell {}", names.join(" "));
        let unwell = SampleServer::with(&[]).run(&Script::new(SITE, &[]), &lines);
        assert_eq!(unwell.unwrap(), "supervisor.service\nmailer\n");
        assert_eq!(restarted("a.service 0\nweb 10:00\n", "a.service 2\nweb 10:00\n"), ["a.service"]);
    }

    #[test]
    fn the_colours_of_a_log_are_left_out() {
        let shown = SampleServer::with(&[])
            .run(&Script::new(SITE, &[]), r"printf '\033[31mERROR\033[39m x\n' | extract blog 0");
        assert_eq!(shown.unwrap(), "blog:\n    ERROR x\n");
    }
}

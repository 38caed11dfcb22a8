//! Starts a throwaway copy of a site in a sandbox on the standby.
//!
//! **Invariant.** The live server is only read. The sandbox has no network, and is gone once the [`Rehearsal`] is dropped.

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
        let plain = Vec::from_iter(recipe.docker_root.iter().flat_map(|root| [root, "/var/lib/containerd"]));
        let options =
            String::from_iter(recipe.properties.iter().map(|property| format!("--property={property} ")));
        let beginning = Script::new(SANDBOX, &[("OPTIONS", &options)]).call("begin", &plain);
        standby.run(step, beginning.text(), SANDBOX.as_bytes(), SHORT).await?;
        Ok(Self { live, standby, recipe, route: None, _hold: hold })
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
        let Recipe { code, numbered_data, databases, .. } = self.recipe;
        let (mut data, mut directories) = (self.recipe.data.clone(), Vec::new());
        for unit in databases {
            let (step, script) =
                (format!("find the data of {unit}"), calling(SITE, "data_directory", &[unit]));
            let path = self.live.run(&step, script.text(), &[], SHORT).await?.trim_end().to_owned();
            data.push(Part { path: path.clone(), excluded: Vec::new() });
            directories.push([unit.clone(), path]);
        }
        let data_paths = Vec::from_iter(data.iter().chain(numbered_data).map(|part| part.path.as_str()));
        let all_paths = code.iter().map(|part| part.path.as_str()).chain(data_paths.iter().copied());
        self.run("make room for the site", "rm -rf --", &Vec::from_iter(all_paths)).await?;
        self.send("copy the code", "names", &packing("pack_code", code)).await?;
        if data_paths.is_empty() {
            return Ok(());
        }
        let reading = calling(SENDING, "print_checkpoints", &data_paths);
        let checkpoints = self.live.run("read the databases", reading.text(), &[], LONG).await?;
        self.send("copy the data", "names", &packing("pack_data", &data)).await?;
        self.send("copy the volumes", "numbers", &packing("pack_data", numbered_data)).await?;
        self.feed("copy the databases", &calling(SITE, "write_checkpoints", NO_WORDS), &checkpoints).await?;
        for words in directories {
            self.run("put a database in its place", "move_database", &words).await?;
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

    /// The last lines of those, or else of all.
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
}

//! Chooses the parts of the release that reach the standby without the operator's signature.
//!
//! **Invariant.** A place follows only if something shows that the application uses it, and nothing that root runs it.

use super::compose::{Container, Project};
use super::native::WEB_SERVERS;
use super::plan::{Fate, Plan};
use super::survey::Survey;
use super::{php, single};
use serde_json::Value;
use std::collections::BTreeSet;
use stead_proto::features::release::is_read_by_root;
use stead_proto::features::release::spec::Follow;
use stead_proto::limits::RELEASE_NAMES_MAX;
use stead_proto::root_code;
use stead_proto::site::values::{is_plain_path, is_within};

/// With any capability that Docker does not give by itself, except these, a container may reach the server.
const HARMLESS_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID IPC_LOCK KILL MKNOD NET_BIND_SERVICE NET_RAW SETFCAP \
    SETGID SETPCAP SETUID SYS_CHROOT SYS_NICE";

/// Who uses which paths.
#[derive(Default)]
struct Uses {
    of_application: BTreeSet<String>,
    /// Root runs these, and so perhaps all around them. Each has words for what does.
    run_by_root: Vec<(String, String)>,
    /// Code of an account that can become root, with words for that. The operator may let it follow.
    like_root: Vec<(String, String)>,
    /// Root reads or runs only these themselves.
    read_by_root: BTreeSet<String>,
    /// Directories of Compose projects in which only the mounts are safe.
    only_mounts: Vec<String>,
    mounts: BTreeSet<String>,
    /// Whether a job runs as root, so that a place which nothing names may be its code.
    has_job_of_root: bool,
}

/// For a finished plan. Its exceptions include the places that root runs.
pub(super) fn add(plan: &mut Plan, survey: &Survey) {
    let (mut uses, mut follow) = (Uses::default(), Follow::default());
    uses.add_units(plan, survey);
    uses.add_cron(survey);
    follow.images = uses.add_containers(plan, survey);
    let code = plan.places.iter().filter(|place| place.fate == Fate::Release).map(|place| &place.path);
    for path in code.filter(|path| !is_read_by_root(path)) {
        let is_of_user =
            survey.places.get(path).is_some_and(|facts| facts.owner != 0) && !uses.has_job_of_root;
        if uses.only_mounts.iter().any(|directory| overlap(directory, path)) {
            let is_safe = |mount: &&String| is_within(mount, path) && uses.root_in(mount).is_none();
            follow
                .paths
                .extend(uses.mounts.iter().filter(is_safe).filter(|mount| is_code(plan, mount)).cloned());
        } else if let Some(what) = uses.root_in(path) {
            follow.except.insert(path.clone());
            let is_code = uses.names(path) || survey.places.get(path).is_some_and(|facts| facts.has_code);
            plan.notes.extend(
                is_code.then(|| format!("Changes in {path} will need `stead sync`, because {what}.")),
            );
        } else if let Some((_, what)) = uses.like_root.iter().find(|(used, _)| overlap(used, path)) {
            plan.notes.push(format!(
                "Changes in {path} will need `stead sync`, because {what}. See docs/following.md."
            ));
        } else if uses.names(path) || (is_of_user && uses.like_root.is_empty() && !is_within(path, "/etc")) {
            follow.paths.insert(path.clone());
        }
    }
    follow
        .paths
        .retain(|path| is_plain_path(path) && !uses.read_by_root.iter().any(|read| is_within(path, read)));
    follow.except.extend(uses.read_by_root);
    if exceptions_in(&follow, &follow.paths).count() > RELEASE_NAMES_MAX
        || follow.paths.len() > RELEASE_NAMES_MAX
    {
        follow.paths.clear();
    }
    plan.release.follow = Some(follow);
}

/// Those that concern these paths.
pub(super) fn exceptions_in<'a>(
    follow: &'a Follow,
    paths: &'a BTreeSet<String>,
) -> impl Iterator<Item = &'a String> {
    follow.except.iter().filter(|exception| paths.iter().any(|path| overlap(path, exception)))
}

impl Uses {
    fn add_units(&mut self, plan: &Plan, survey: &Survey) {
        let user_of = |unit: &str| {
            let uid = unit
                .strip_prefix("user@")
                .and_then(|rest| rest.trim_end_matches(".service").parse::<u32>().ok());
            let account = survey.accounts.iter().find(|account| Some(account.uid) == uid && account.uid != 0);
            account.map(|account| &account.name).or(survey.unprivileged.get(unit))
        };
        // Their workers give root's rights up.
        let is_server = |unit: &str| WEB_SERVERS.contains(&unit) || php::is_fpm(unit);
        for (unit, named) in survey.uses.iter().chain(&survey.tools) {
            let path = survey.resolved(named);
            match user_of(unit) {
                _ if is_server(unit) => {
                    self.of_application.extend((!is_within(&path, "/etc")).then_some(path))
                }
                Some(user) if survey.like_root.contains(user) => {
                    self.like_root.push((
                        path,
                        format!("{unit} runs as {user}, who can become root without a password"),
                    ));
                }
                Some(_) => _ = self.of_application.insert(path),
                None => self.run_by_root.push((path, format!("{unit} runs as root"))),
            }
        }
        let mut jobs =
            survey.units.iter().filter(|unit| plan.jobs.iter().any(|job| job.target.name() == unit.name));
        self.has_job_of_root = jobs.any(|unit| {
            user_of(&unit.name).is_none()
                && !is_server(&unit.name)
                && unit.name != stead_proto::cron::UNIT
                && !unit.name.ends_with(".socket")
        });
        self.read_by_root.extend(survey.read_by_root.iter().cloned());
    }

    fn add_cron(&mut self, survey: &Survey) {
        for (file, text) in &survey.cron_texts {
            for code in root_code::named_in(file, text) {
                // What a shell script runs in turn is among the texts.
                if survey.cron_texts.get(&code).is_some_and(|text| root_code::is_shell_script(text)) {
                    self.read_by_root.insert(code);
                } else {
                    self.run_by_root.push((survey.resolved(&code), format!("{file} makes root run {code}")));
                }
            }
        }
    }

    /// Returns the images that follow.
    fn add_containers(&mut self, plan: &Plan, survey: &Survey) -> BTreeSet<String> {
        let (mut images, mut signed, mut of_root) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for container in
            survey.containers.iter().filter(|it| plan.release.images.contains(&it.tagged_image()))
        {
            let is_job = plan.jobs.iter().any(|job| job.target.name() == container.name());
            let mut databases = plan.places.iter().filter_map(|place| place.fate.database()?.bridged());
            let is_database = databases.any(|it| it.container == container.name());
            let is_privileged = is_privileged(container, survey);
            let mounts = container
                .mounts
                .iter()
                .filter(|mount| mount.kind == "bind" && !survey.system_paths.contains(&mount.source));
            let mounts = mounts.map(|mount| survey.resolved(&mount.source));
            if is_privileged {
                of_root.extend(container.project());
                let what = format!("the container {} has the rights of root on the server", container.name());
                self.run_by_root.extend(mounts.map(|path| (path, what.clone())));
            } else if is_database {
                self.read_by_root.extend(mounts);
            } else {
                self.mounts.extend(mounts);
            }
            // Kamal gives each image a new name.
            if is_privileged || is_database || single::kamal_stem(container).is_some() {
                signed.insert(container.tagged_image());
            } else if is_job {
                images.insert(container.tagged_image());
            }
        }
        self.of_application.extend(self.mounts.iter().cloned());
        for project in &survey.projects {
            let directory = survey.resolved(&project.directory);
            self.read_by_root.extend(files_of_root(project, &directory));
            if survey.includes.contains(&project.name) || of_root.contains(project.name.as_str()) {
                self.only_mounts.push(directory);
            } else {
                self.of_application.insert(directory);
            }
        }
        &images - &signed
    }

    fn names(&self, path: &str) -> bool {
        self.of_application.iter().any(|used| overlap(used, path))
    }

    fn root_in(&self, path: &str) -> Option<&str> {
        self.run_by_root.iter().find(|(used, _)| overlap(used, path)).map(|(_, what)| what.as_str())
    }
}

/// What Compose reads as an order.
fn files_of_root(project: &Project, directory: &str) -> Vec<String> {
    let usual = [".env", "*.yaml", "*.yml"].map(|name| format!("{directory}/{name}"));
    let is_usual = |file: &&str| {
        let name = file
            .strip_prefix(directory)
            .and_then(|rest| rest.strip_prefix('/'))
            .filter(|name| !name.contains('/'));
        name.is_some_and(|name| name.ends_with(".yaml") || name.ends_with(".yml"))
    };
    project.files().filter(|file| !is_usual(file)).map(String::from).chain(usual).collect()
}

/// Whether its program could become root on the server.
fn is_privileged(container: &Container, survey: &Survey) -> bool {
    let list = |key| container.host_config(key).as_array().into_iter().flatten();
    let is_harmless =
        |name: &str| HARMLESS_CAPABILITIES.split_whitespace().any(|it| name.trim_start_matches("CAP_") == it);
    let reaches_system = container.mounts.iter().any(|mount| {
        let is_system = mount.source == "/" || survey.system_paths.contains(&mount.source);
        let has_sockets = ["/", "/run", "/var", "/var/run"].contains(&mount.source.as_str())
            || mount.source.ends_with(".sock");
        let mut orders = survey.projects.iter().flat_map(Project::files);
        has_sockets || (mount.is_writable && (is_system || orders.any(|file| is_within(file, &mount.source))))
    });
    reaches_system
        || *container.host_config("Privileged") == true
        || *container.host_config("PidMode") == "host"
        || list("Devices").next().is_some()
        || list("CapAdd").filter_map(Value::as_str).any(|name| !is_harmless(&name.to_uppercase()))
        || list("SecurityOpt").filter_map(Value::as_str).any(|option| option.contains("unconfined"))
}

/// Whether no data has this path.
fn is_code(plan: &Plan, path: &str) -> bool {
    plan.places.iter().all(|place| place.fate == Fate::Release || !is_within(path, &place.path))
}

fn overlap(one: &str, other: &str) -> bool {
    is_within(one, other) || is_within(other, one)
}

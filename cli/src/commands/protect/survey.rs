//! What runs on a server, as `application.sh` prints it.
//!
//! **Invariant.** All of it is a server's word. A path reaches a command or site.toml only quoted. No field has a control character:
//! the script prints `?` for each, which no path in a site may have.

use super::compose::{Container, Project};
use crate::exit::Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use stead_proto::cron::{Guard, guard_of};
use stead_proto::site::values::is_within;

const ANYWHERE: &str = "Anywhere";
/// Within an application, such a directory has data, even if some of that is PHP.
const NAMES_OF_DATA: &str = "uploads media storage data files images tmp temp cache sessions var";

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// Such as `debian 13`.
    pub(super) system: String,
    pub(super) machine: String,
    pub(super) free_kb: u64,
    /// IPv4 networks and addresses that have a route.
    pub(super) routes: Vec<String>,
    /// Its public addresses of IPv6.
    pub(super) ipv6: Vec<IpAddr>,
    /// The packages that somebody has asked for.
    pub(super) chosen: BTreeSet<String>,
    pub(super) installed: BTreeSet<String>,
    pub(super) listeners: Vec<Listener>,
    /// By TCP port: the programs that somebody has started in a login.
    pub(super) strays: BTreeMap<u16, String>,
    /// If ufw closes the ports: what its rules open, such as `80,443/tcp`, each with a source, an interface or [`ANYWHERE`].
    pub(super) ufw: Option<Vec<(String, String)>>,
    pub(super) accounts: Vec<Account>,
    /// A path that only a control panel has.
    pub(super) panel: Option<String>,
    /// The host names in the settings of web servers.
    pub(super) names: BTreeSet<String>,
    /// Where Docker keeps its volumes.
    pub(super) docker_root: String,
    pub(super) projects: Vec<Project>,
    pub(super) containers: Vec<Container>,
    /// The ID to which each image's name leads now.
    pub(super) images: BTreeMap<String, String>,
    /// By the ID of an image. Layers that several have count for each.
    pub(super) image_bytes: BTreeMap<String, u64>,
    /// By container: files that it has written outside its volumes.
    pub(super) layers: BTreeMap<String, Vec<String>>,
    /// The same for those that it has written only when it started.
    pub(super) layers_of_start: BTreeMap<String, Vec<String>>,
    /// Volumes that are no plain directory.
    pub(super) volumes_with_options: BTreeSet<String>,
    /// The files in which Traefik keeps its certificates.
    pub(super) acme: BTreeSet<String>,
    /// By container: the name of its first process.
    pub(super) programs: BTreeMap<String, String>,
    /// By container: the names of all its processes, if they are known.
    pub(super) processes: BTreeMap<String, BTreeSet<String>>,
    /// Mounts that belong to the system, such as Docker's socket.
    pub(super) system_paths: BTreeSet<String>,
    /// Volumes with data that no container uses.
    pub(super) unused: Vec<String>,
    pub(super) units: Vec<Unit>,
    /// Units, each with a path that it names.
    pub(super) uses: Vec<(String, String)>,
    /// Units, each with a hidden directory of a user that has its program, such as `~/.nvm`.
    pub(super) tools: Vec<(String, String)>,
    /// The homes in which a unit works, and which are copied in parts.
    pub(super) working_homes: BTreeSet<String>,
    /// By unit: one of the Unix sockets on which PHP listens.
    pub(super) sockets: BTreeMap<String, String>,
    /// Packages, each with a path of its settings.
    pub(super) settings: Vec<(String, String)>,
    /// The same for single files that somebody has edited.
    pub(super) edited: Vec<(String, String)>,
    /// Directories in /etc with files that no package lists, each with the packages that have the directory.
    pub(super) extended: BTreeMap<String, Vec<String>>,
    /// Files of settings in /etc that are of no package.
    pub(super) own_settings: BTreeSet<String>,
    /// Packages, each with one that is installed only because it is recommended.
    pub(super) recommends: Vec<(String, String)>,
    /// Each `pg_hba.conf` that needs further files.
    pub(super) own_logins: Vec<String>,
    /// The directories that are not the system's, whether or not something names them.
    pub(super) found: Vec<String>,
    /// Those of them that are hidden in the home of a service.
    pub(super) hidden: BTreeSet<String>,
    /// Those in `.config` that have changed since their user's service has started.
    pub(super) written: BTreeSet<String>,
    /// The same as `found` for single files, and for settings in /etc.
    pub(super) files: Vec<String>,
    /// The directories of Podman and of a rootless Docker.
    pub(super) engines: BTreeSet<String>,
    pub(super) sessions: Option<String>,
    /// Crontabs, each with the number of its lines that `stead if-holder` does not guard as a whole.
    pub(super) crontabs: BTreeMap<String, u32>,
    /// The operator's own programs that they name.
    pub(super) cron_scripts: BTreeSet<String>,
    /// The text of the crontabs and scripts in which root has jobs, by path.
    pub(super) cron_texts: BTreeMap<String, String>,
    /// Units of `systemctl --user`, each with its user, and sockets with `Accept=yes`, each with `systemd`.
    pub(super) other_units: Vec<(String, String)>,
    pub(super) database_settings: Vec<DatabaseSetting>,
    /// By real path, or by the unit of a database.
    pub(super) places: BTreeMap<String, Facts>,
    /// The real path of each that has a link in it.
    pub(super) links: BTreeMap<String, String>,
    /// SQLite databases, each with the owner of its directory.
    pub(super) sqlite: BTreeMap<String, u32>,
    /// Files of other stores, and files that a program keeps open for writing.
    pub(super) stores: BTreeSet<String>,
    pub(super) certbot: Vec<Lineage>,
    /// On a protected server: stead's directory for a certificate, and certbot's for which that stands in.
    pub(super) stand_ins: BTreeMap<String, String>,
    /// The units of which no command runs as root, each with its user.
    pub(super) unprivileged: BTreeMap<String, String>,
    /// The users who can become root without a password.
    pub(super) like_root: BTreeSet<String>,
    /// What the settings of web servers and PHP make root read.
    pub(super) read_by_root: BTreeSet<String>,
    /// The Compose projects whose files name further Compose files.
    pub(super) includes: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Account {
    pub(super) name: String,
    pub(super) uid: u32,
    /// Whether somebody has made it, and it has a shell.
    pub(super) is_person: bool,
    pub(super) home: String,
}

/// One of certbot's certificates.
#[derive(Clone, Debug)]
pub(super) struct Lineage {
    /// Such as `/etc/letsencrypt`.
    pub(super) directory: String,
    /// Its name below `live`.
    pub(super) name: String,
    /// The URL of the ACME directory.
    pub(super) ca: String,
    pub(super) names: BTreeSet<String>,
}

/// About a file, or a directory and all below it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    pub(super) is_directory: bool,
    pub(super) owner: u32,
    pub(super) has_other_owners: bool,
    pub(super) files: usize,
    pub(super) kb: u64,
    pub(super) has_code: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Listener {
    pub(super) is_tcp: bool,
    pub(super) is_public: bool,
    pub(super) port: u16,
    /// Empty if it is in none.
    pub(super) unit: String,
}

/// A running service, or a service, timer or socket that the operator has written.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    pub(super) name: String,
    pub(super) is_own: bool,
    /// Itself, or the service that a timer starts.
    pub(super) started: String,
    pub(super) command: String,
}

/// A line that may tell an application where its database is.
#[derive(Clone, Debug)]
pub(super) struct DatabaseSetting {
    pub(super) file: String,
    pub(super) line: u32,
    pub(super) names_relay: bool,
}

impl Survey {
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        let (mut survey, mut is_whole) = (Self::default(), false);
        for line in text.lines().filter(|line| !line.is_empty()) {
            is_whole = line == "end";
            if !is_whole && survey.take(&Vec::from_iter(line.split('\t'))).is_none() {
                // The rest of the line may hold a container's passwords.
                let kind = line.split('\t').next().unwrap_or_default();
                return Err(Failure::Failed(format!(
                    "cannot read the server's answer about {:?}",
                    String::from_iter(kind.chars().take(40))
                )));
            }
        }
        // An application keeps its data there, also beside the plugins that its users install.
        for (_, facts) in survey.places.iter_mut().filter(|(path, _)| survey.hidden.contains(*path)) {
            facts.has_code &= facts.owner == 0;
        }
        let code =
            Vec::from_iter(survey.places.iter().filter(|(_, it)| it.has_code).map(|(path, _)| path.clone()));
        for (path, facts) in survey.places.iter_mut().filter(|(_, facts)| facts.owner != 0) {
            let (parent, name) = path.rsplit_once('/').unwrap_or_default();
            let is_inner =
                parent.starts_with("/var/lib/") || code.iter().any(|outer| is_within(parent, outer));
            facts.has_code &= !(is_inner && NAMES_OF_DATA.split(' ').any(|known| known == name));
        }
        for mounted in survey.containers.iter().flat_map(|it| &it.mounts).filter(|it| it.is_for_data()) {
            let path = survey.links.get(&mounted.source).unwrap_or(&mounted.source);
            survey.places.get_mut(path).into_iter().for_each(|facts| facts.has_code = false);
        }
        is_whole.then_some(survey).ok_or_else(|| Failure::Failed("the server's answer is incomplete".into()))
    }

    fn take(&mut self, fields: &[&str]) -> Option<()> {
        match *fields {
            ["system", system, machine, free] => {
                (self.system, self.machine, self.free_kb) =
                    (system.into(), machine.into(), free.parse().ok()?);
            }
            ["route", route] => self.routes.push(route.into()),
            ["ipv6", address] => self.ipv6.extend(address.parse::<IpAddr>()),
            ["chosen", package] => _ = self.chosen.insert(package.into()),
            ["installed", package] => _ = self.installed.insert(package.into()),
            ["listener", protocol, address, port, unit] => {
                let is_local =
                    ["127.", "[::1]", "[fe80", "[::ffff:127."].iter().any(|start| address.starts_with(start));
                let (is_tcp, port) = (protocol == "tcp", port.parse().ok()?);
                self.listeners.push(Listener { is_tcp, is_public: !is_local, port, unit: unit.into() });
            }
            ["stray", port, program] => _ = self.strays.insert(port.parse().ok()?, program.into()),
            ["ufw", ports, source] => self.ufw.get_or_insert_default().push((ports.into(), source.into())),
            ["account", name, uid, is_person, home] => {
                let (name, uid, home) = (name.into(), uid.parse().ok()?, home.into());
                self.accounts.push(Account { name, uid, is_person: is_person == "1", home });
            }
            ["panel", directory] => self.panel = Some(directory.into()),
            ["process", container, name] => {
                self.processes
                    .entry(container.trim_start_matches('/').into())
                    .or_default()
                    .insert(name.into());
            }
            ["tools", unit, path] => self.tools.push((unit.into(), path.into())),
            ["file", path] => self.files.push(path.into()),
            ["name", name] => _ = self.names.insert(name.to_lowercase()),
            ["docker", root] => self.docker_root = root.into(),
            ["project", name, directory, is_loaded, config, ref options @ ..] => {
                self.projects.push(Project::new(name, directory, is_loaded == "1", config, options));
            }
            ["container", json] => self.containers.push(Container::parse(json)?),
            ["image", name, id, ref size @ ..] => {
                self.images.insert(name.into(), id.into());
                self.image_bytes
                    .extend(size.first().and_then(|bytes| Some((id.into(), bytes.parse().ok()?))));
            }
            [kind @ ("layer" | "layer-of-start"), container, path] => {
                let layers = if kind == "layer" { &mut self.layers } else { &mut self.layers_of_start };
                layers.entry(container.trim_start_matches('/').into()).or_default().push(path.into());
            }
            ["volume-with-options", name] => _ = self.volumes_with_options.insert(name.into()),
            ["acme", path] => _ = self.acme.insert(path.into()),
            ["edited", package, path] => self.edited.push((package.into(), path.into())),
            ["extended", path, packages] => {
                self.extended.insert(path.into(), packages.split(' ').map(String::from).collect());
            }
            ["own-setting", path] => _ = self.own_settings.insert(path.into()),
            ["recommends", package, other] => self.recommends.push((package.into(), other.into())),
            ["own-logins", path] => self.own_logins.push(path.into()),
            ["program", container, name] => {
                _ = self.programs.insert(container.trim_start_matches('/').into(), name.into())
            }
            ["system-path", path] => _ = self.system_paths.insert(path.into()),
            ["unused", path] => self.unused.push(path.into()),
            ["unit", name, is_own, started, command] => {
                let (name, started, command) = (name.into(), started.into(), command.into());
                self.units.push(Unit { name, is_own: is_own == "1", started, command });
            }
            ["uses", unit, path] => self.uses.push((unit.into(), path.into())),
            ["works-in-home", path] => _ = self.working_homes.insert(path.into()),
            ["socket", unit, path] => _ = self.sockets.insert(unit.into(), path.into()),
            ["settings", package, path] => self.settings.push((package.into(), path.into())),
            ["found", path] => self.found.push(path.into()),
            ["hidden", path] => {
                self.found.push(path.into());
                self.hidden.insert(path.into());
            }
            ["written", path] => _ = self.written.insert(path.into()),
            ["engine", path] => _ = self.engines.insert(path.into()),
            ["sessions", path] => self.sessions = Some(path.into()),
            ["cron", path, lines] => _ = self.crontabs.insert(path.into(), lines.parse().ok()?),
            ["cron-script", path] => _ = self.cron_scripts.insert(path.into()),
            ["cron-text", path, line] => self.cron_texts.entry(path.into()).or_default().extend([line, "\n"]),
            ["other-unit", name, user] => self.other_units.push((name.into(), user.into())),
            ["cron-line", path, line] => {
                if guard_of(line).is_some_and(|guard| guard != Guard::Whole) {
                    let unguarded = self.crontabs.entry(path.into()).or_default();
                    *unguarded = unguarded.saturating_add(1);
                }
            }
            ["setting", file, line, names_relay] => {
                let (file, line) = (file.into(), line.parse().ok()?);
                self.database_settings.push(DatabaseSetting { file, line, names_relay: names_relay == "1" });
            }
            ["place", path, kind, owner, others, files, kb, has_code] => {
                let facts = Facts {
                    is_directory: kind == "d",
                    owner: owner.parse().ok()?,
                    has_other_owners: others != "0",
                    files: files.parse().ok()?,
                    kb: kb.parse().ok()?,
                    has_code: has_code == "1",
                };
                self.places.insert(path.into(), facts);
            }
            ["link", path, real] => _ = self.links.insert(path.into(), real.into()),
            ["sqlite", path, owner] => _ = self.sqlite.insert(path.into(), owner.parse().ok()?),
            ["unprivileged", unit, user] => _ = self.unprivileged.insert(unit.into(), user.into()),
            ["like-root", user] => _ = self.like_root.insert(user.into()),
            ["read-by-root", path] => _ = self.read_by_root.insert(path.into()),
            ["includes", project] => _ = self.includes.insert(project.into()),
            ["store", path] => _ = self.stores.insert(path.into()),
            ["stand-in", own, live] => _ = self.stand_ins.insert(own.into(), live.into()),
            ["certbot", directory, name, ca, ref names @ ..] => {
                let names = names.iter().map(|name| name.to_lowercase()).collect();
                self.certbot.push(Lineage {
                    directory: directory.into(),
                    name: name.into(),
                    ca: ca.into(),
                    names,
                });
            }
            _ => return None,
        }
        Some(())
    }

    /// Whom ufw lets reach the port; `None` for everybody. A rule without a port may open any.
    pub(super) fn sources(&self, listener: &Listener) -> Option<BTreeSet<&str>> {
        let opens = |(rule, _): &&(String, String)| {
            let (ports, protocol) = rule.split_once('/').unwrap_or((rule, ""));
            let has_port = |range: &str| {
                let (first, last) = range.split_once(':').unwrap_or((range, range));
                let range = first.parse::<u16>().ok().zip(last.parse().ok());
                range.is_none_or(|(first, last)| (first..=last).contains(&listener.port))
            };
            !rule.is_empty()
                && protocol != if listener.is_tcp { "udp" } else { "tcp" }
                && ports.split(',').any(has_port)
        };
        let sources =
            BTreeSet::from_iter(self.ufw.as_ref()?.iter().filter(opens).map(|(_, source)| source.as_str()));
        (!sources.contains(ANYWHERE)).then_some(sources)
    }

    /// The size of these places together.
    pub(super) fn kb_of<'a>(&self, paths: impl IntoIterator<Item = &'a str>) -> u64 {
        paths.into_iter().filter_map(|path| Some(self.places.get(path)?.kb)).fold(0, u64::saturating_add)
    }

    pub(super) fn kb_of_images(&self) -> u64 {
        self.image_bytes.values().fold(0, |sum, bytes| sum.saturating_add(bytes / 1_024))
    }

    pub(super) fn real<'a>(&'a self, path: &'a str) -> &'a str {
        self.links.get(path).map_or(path, String::as_str)
    }

    /// The same for a path below a link.
    pub(super) fn resolved(&self, path: &str) -> String {
        let link = self.links.iter().rfind(|(link, _)| is_within(path, link));
        link.map_or_else(|| path.into(), |(link, target)| path.replacen(link, target, 1))
    }

    /// The containers of one service, without those of `docker compose run`.
    pub(super) fn containers_of<'a>(
        &'a self,
        project: &'a Project,
        service: &'a str,
    ) -> impl Iterator<Item = &'a Container> {
        self.containers.iter().filter(move |container| container.service_in(&project.name) == Some(service))
    }
}

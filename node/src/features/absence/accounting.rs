//! Finds what the site neither covers nor leaves out: containers, the operator's units, stores, volumes, directories and host names.
//!
//! It looks where the survey of `stead protect` does, but reads no directory to its end.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_proto::features::absence::accounting::{
    HIDDEN_PARENTS, OTHER_ENGINES, PARENTS, PARTS_MAX, Part, SYSTEM_STATE, hidden_exceptions, hosts_in,
    is_label_of_hosts, is_of_system,
};
use stead_proto::features::absence::stores::uncovered;
use stead_proto::features::database::spec::Installation;
use stead_proto::id::NodeId;
use stead_proto::mesh::Observation;
use stead_proto::roster::bounded_text;
use stead_proto::site::Site;
use stead_proto::site::values::is_within;
use stead_proto::state::State;
use tokio::process::Command;

use super::stores::{self, entries};
use crate::base::container_definition::{is_unnamed_volume, path_for};
use crate::base::program;
use crate::features::Context;
use crate::host::Root;
use crate::host::containers::Running;

const LOOK_EVERY: Duration = Duration::from_secs(300);
/// While there is a finding, which may have been a passing one.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(30);
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 256 << 10;
/// A directory with so many directories in it counts as one with files.
const EMPTY_DIRECTORIES_MAX: usize = 1_000;
/// The package of nginx writes it on each new standby, also if the operator has deleted his own.
const DEFAULT_PAGE: &str = "var/www/html/index.nginx-debian.html";
/// The second is for units with `DynamicUser=yes`.
const STATE_DIRECTORIES: [&str; 2] = ["/var/lib", "/var/lib/private"];
/// It names the users whose units run without a login.
const LINGERING: &str = "/var/lib/systemd/linger";
const VOLUMES: &str = "/var/lib/docker/volumes";
const SITES_OF_WEB_SERVERS: [&str; 3] =
    ["/etc/nginx/sites-enabled", "/etc/nginx/conf.d", "/etc/apache2/sites-enabled"];
const CADDYFILE: &str = "/etc/caddy/Caddyfile";

pub(crate) async fn run(mut context: Context) {
    // The version of the site at the last look, and when the next is due.
    let mut last: Option<(u64, Instant)> = None;
    loop {
        let state = context.state_where(|state| state.site.accounting.is_some()).await;
        if last.is_none_or(|(version, due)| version != state.site_version || Instant::now() >= due) {
            let parts = look(context.me, state.clone()).await;
            let is_well = parts.as_ref().is_some_and(Vec::is_empty);
            last = Some((
                state.site_version,
                Instant::now() + if is_well { LOOK_EVERY } else { LOOK_AGAIN_AFTER },
            ));
            context.publish(Observation::Unaccounted(parts)).await;
        }
        context.pause(last.map(|(_, due)| due.saturating_duration_since(Instant::now()))).await;
    }
}

/// `None` if Docker or systemd does not answer.
///
/// A site without `[accounting]` is searched only for directories. Its operator sets up units, containers and names on each server
/// himself, but data that nothing copies is lost all the same.
pub(crate) async fn look(me: NodeId, state: Arc<State>) -> Option<Vec<Part>> {
    let Some(name) = state.members.get(&me).filter(|member| member.role.serves()).map(|it| it.name.clone())
    else {
        return Some(Vec::new());
    };
    let has_accounting = state.site.accounting.is_some();
    let containers = Running::all().await.ok()?;
    let units = match active_units().await {
        Some(units) => units,
        None if has_accounting => return None,
        // Such a site needs no systemd.
        None => Vec::new(),
    };
    let find = move || {
        let mut parts = find(&Root::of_this_server(), &state.site, &containers, &units);
        if has_accounting {
            let stores = stores::of_this_server(&state, me);
            parts.extend(uncovered(&stores, &state.site, &name).into_iter().filter_map(Part::of_store));
        } else {
            parts.retain(|part| matches!(part, Part::Path(_)));
        }
        parts.into_iter().filter(|part| !state.site.does_without(&part.label())).take(PARTS_MAX).collect()
    };
    tokio::task::spawn_blocking(find).await.ok()
}

async fn active_units() -> Option<Vec<String>> {
    let words = ["list-units", "--plain", "--no-legend", "--state=active", "--type=service,timer,socket"];
    let list = program::output_of(Command::new("systemctl").args(words), ANSWER_WITHIN).await.ok()?;
    Some(list.lines().filter_map(|line| line.split_whitespace().next()).map(String::from).collect())
}

fn find(root: &Root, site: &Site, containers: &[Running], units: &[String]) -> BTreeSet<Part> {
    let is_lasting = |container: &&Running| {
        let is_one_off = container.labels().any(|label| label == ("com.docker.compose.oneoff", "True"));
        !is_one_off && !container.name().starts_with("stead-")
    };
    let lasting = || containers.iter().filter(is_lasting);
    let mut parts = BTreeSet::from_iter(lasting().map(|it| Part::Container(bounded_text(it.name()))));
    parts.extend(
        units.iter().filter(|unit| is_own_unit(root, unit)).map(|unit| Part::Unit(bounded_text(unit))),
    );
    let labels = lasting().flat_map(Running::labels).filter(|(key, _)| is_label_of_hosts(key));
    let texts = labels.map(|(_, value)| value.to_owned()).chain(lines_with_hosts(root, site));
    for text in texts {
        parts.extend(hosts_in(&text).map(|host| Part::Host(bounded_text(&host))));
    }
    let databases = containers.iter().filter(|container| site.has_database_in(container.name()));
    let of_databases =
        databases.flat_map(Running::mounts).flat_map(|path| [path.into(), format!("{path}.stead")]);
    let mut known = Vec::from_iter(site.copied_paths().map(String::from).chain(of_databases));
    known.extend(written_by_stead(site).cloned());
    known.extend(site.accounting.iter().flat_map(|accounting| &accounting.leave_out).cloned());
    known.extend(site.away.items.iter().cloned());
    let unknown =
        [unknown_directories(root, &known), unknown_hidden_directories(root, &known, units)].concat();
    parts.extend(unknown.iter().map(|path| Part::Path(bounded_text(path))));
    // Each `docker run` makes those anew.
    let is_copied = |it: &&Running| {
        let label = Part::Container(it.name().into()).label();
        root.join(path_for(it.name())).exists() && !known.contains(&label)
    };
    let unnamed = lasting().filter(is_copied).flat_map(Running::unnamed_volumes);
    parts.extend(
        unnamed.filter(|path| has_files(&root.join(path))).map(|path| Part::Path(bounded_text(path))),
    );
    parts.retain(|part| !site.covers(part));
    parts
}

/// The directories that the agent of each server fills itself.
fn written_by_stead(site: &Site) -> impl Iterator<Item = &String> {
    let of_databases = site.databases.values().filter_map(|spec| match &spec.installation {
        Installation::Directory { data, .. } => Some(data),
        Installation::Unit(_)
        | Installation::Container(_)
        | Installation::MySql
        | Installation::Bridged(_) => None,
    });
    let of_configuration = site.configuration.values().filter_map(|spec| spec.path.as_ref());
    let of_certificates = site.certificates.values().filter_map(|spec| spec.directory.as_ref());
    of_databases.chain(of_configuration).chain(of_certificates)
}

/// Each connection to a socket with `Accept=yes` has a unit, which has no file of its own.
fn is_own_unit(root: &Root, unit: &str) -> bool {
    let file = root.join("/etc/systemd/system").join(unit).symlink_metadata();
    let is_foreign = unit.starts_with("stead") || unit.starts_with("snap") || unit == "ssh.socket";
    !is_foreign && file.is_ok_and(|file| file.is_file())
}

/// Of the web servers whose settings the site has.
fn lines_with_hosts(root: &Root, site: &Site) -> Vec<String> {
    let is_used = |path: &&str| site.covers(&Part::Path((*path).into()));
    let mut lines = Vec::new();
    for file in SITES_OF_WEB_SERVERS.into_iter().filter(is_used).flat_map(|path| children(root, path)) {
        for line in root.text(&file, FILE_BYTES_MAX).lines() {
            let setting = line.split('#').next().unwrap_or_default().trim().split_once(char::is_whitespace);
            if let Some(("server_name" | "ServerName" | "ServerAlias", names)) = setting {
                lines.extend(names.split(';').next().map(String::from));
            }
        }
    }
    if is_used(&CADDYFILE) {
        let begins_site = |line: &&str| line.trim_end().ends_with('{') && !line.starts_with(['#', ' ', '\t']);
        lines.extend(root.text(CADDYFILE, FILE_BYTES_MAX).lines().filter(begins_site).map(String::from));
    }
    lines
}

/// In a directory that has a known path, those beside that count.
fn unknown_directories(root: &Root, known: &[String]) -> Vec<String> {
    let homes = homes(root);
    let parents = PARENTS.split(' ').chain(homes.values().map(String::as_str));
    let mut unread = Vec::from_iter(parents.flat_map(|parent| children(root, parent)));
    for home in homes.values() {
        unread.extend(OTHER_ENGINES.split(' ').map(|path| Path::new(home).join(path).display().to_string()));
    }
    let states = STATE_DIRECTORIES.into_iter().flat_map(|parent| children(root, parent));
    unread.extend(states.filter(|path| is_state_of_application(root, path, known)));
    let has_name = |volume: &String| volume.rsplit('/').next().is_some_and(|name| !is_unnamed_volume(name));
    unread.extend(children(root, VOLUMES).filter(has_name).map(|volume| volume + "/_data"));
    let mut unknown = Vec::new();
    while let Some(path) = unread.pop() {
        if is_of_system(&path)
            || !is_directory(&root.join(&path))
            || known.iter().any(|it| is_within(&path, it))
        {
            continue;
        }
        if known.iter().any(|it| is_within(it, &path)) {
            unread.extend(children(root, &path));
        } else if has_files(&root.join(&path)) {
            unknown.push(path);
        }
    }
    unknown
}

/// In the homes of those who run one of the operator's services.
fn unknown_hidden_directories(root: &Root, known: &[String], units: &[String]) -> Vec<String> {
    let user_of = |unit: &String| {
        let text = root.text(format!("/etc/systemd/system/{unit}"), FILE_BYTES_MAX);
        text.lines().rev().find_map(|line| line.strip_prefix("User=")).unwrap_or("root").trim().to_owned()
    };
    let services = units.iter().filter(|unit| unit.ends_with(".service") && is_own_unit(root, unit));
    let users = BTreeSet::from_iter(services.map(user_of));
    let mut unknown = Vec::new();
    for (user, home) in homes(root) {
        if !users.contains(&user) && !root.join(LINGERING).join(&user).exists() {
            continue;
        }
        let hidden = children(root, &home).filter(|path| path.starts_with(&format!("{home}/.")));
        let inner = HIDDEN_PARENTS.split(' ').flat_map(|parent| children(root, &format!("{home}/{parent}")));
        unknown.extend(hidden.chain(inner).filter(|path| {
            hidden_exceptions().all(|exception| *path != format!("{home}/{exception}"))
                && known.iter().all(|it| !is_within(path, it) && !is_within(it, path))
                && is_directory(&root.join(path))
                && has_files(&root.join(path))
        }));
    }
    unknown
}

/// By user: that of root, and those in /home.
fn homes(root: &Root) -> BTreeMap<String, String> {
    let mut homes = BTreeMap::from([("root".into(), "/root".into())]);
    for line in root.text("/etc/passwd", FILE_BYTES_MAX).lines() {
        if let [user, _, _, _, _, home, ..] = Vec::from_iter(line.split(':'))[..]
            && Path::new(home).parent() == Some("/home".as_ref())
        {
            homes.insert(user.into(), home.into());
        }
    }
    homes
}

/// A unit that is left out, such as `redis-server.service`, stands for its directory too.
fn is_state_of_application(root: &Root, path: &str, known: &[String]) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    root.join(path).symlink_metadata().is_ok_and(|found| found.uid() != 0)
        && !SYSTEM_STATE.split_whitespace().any(|start| name.starts_with(start))
        && !known.iter().any(|label| label.ends_with(".service") && label.starts_with(name))
}

fn children(root: &Root, directory: &str) -> impl Iterator<Item = String> + use<> {
    let start = directory.trim_end_matches('/').to_owned();
    entries(&root.join(directory))
        .filter_map(move |path| Some(format!("{start}/{}", path.file_name()?.display())))
}

/// A link is none.
fn is_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

fn has_files(directory: &Path) -> bool {
    let mut unread = vec![directory.to_owned()];
    for _ in 0..EMPTY_DIRECTORIES_MAX {
        let Some(directory) = unread.pop() else { return false };
        for path in entries(&directory).take(EMPTY_DIRECTORIES_MAX) {
            match path.symlink_metadata() {
                Ok(found) if found.is_file() && !path.ends_with(DEFAULT_PAGE) => return true,
                Ok(found) if found.is_dir() => unread.push(path),
                Ok(_) | Err(_) => {}
            }
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use stead_proto::features::absence::accounting::Accounting;
    use stead_proto::features::release::spec::ReleaseSpec;
    use stead_test_attribute::needs;

    use super::*;

    #[test]
    fn the_default_page_of_nginx_alone_is_nothing_to_lose() {
        let root = tempfile::tempdir().unwrap();
        let (page, html) = (root.path().join(DEFAULT_PAGE), root.path().join("var/www/html"));
        std::fs::create_dir_all(&html).unwrap();
        std::fs::write(page, "Welcome").unwrap();
        assert!(!has_files(&html));
        std::fs::write(html.join("index.html"), "Shop").unwrap();
        assert!(has_files(&html));
    }

    #[test]
    fn what_has_come_beside_the_site_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let (root, unnamed) =
            (Root(directory.path().into()), format!("{VOLUMES}/{}/_data/a", "0".repeat(64)));
        let files = "/srv/stacks/shop/compose.yaml /srv/stacks/ntfy/compose.yaml /srv/old/a /var/vmail/a /var/cache/a /opt/containerd/a /opt/.hidden/a \
            /root/drafts/deep/a /var/lib/docker/volumes/ntfy_cache/_data/a /etc/systemd/system/shop.service /etc/systemd/system/mail.timer";
        for file in files.split_whitespace().chain([&*unnamed]).map(|file| root.join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
        std::fs::create_dir_all(root.join("/opt/empty/too")).unwrap();
        std::fs::create_dir_all(root.join("/etc/nginx/conf.d")).unwrap();
        std::fs::write(
            root.join("/etc/nginx/conf.d/a"),
            "  server_name new.org; # a.org\r\n# server_name b.org;",
        )
        .unwrap();
        let release = ReleaseSpec {
            paths: ["/srv/stacks/shop".into(), "/etc/nginx".into()].into(),
            units: ["shop.service".into()].into(),
            ..ReleaseSpec::default()
        };
        let accounting = Some(Accounting { leave_out: ["/srv/old".into()].into() });
        let site = Site { release: Some(release.into()), accounting, ..Site::default() };
        let containers: Vec<Running> = serde_json::from_value(json!([
            { "Names": ["/app/link", "/ntfy"], "Labels": { "traefik.http.routers.a.rule": "Host(`ntfy.org`)" } },
            { "Names": ["/shop-run-1"], "Labels": { "com.docker.compose.oneoff": "True" }, "Mounts": null },
        ]))
        .unwrap();
        let units = ["shop.service", "mail.timer", "ssh.service"].map(String::from);
        assert_eq!(
            Vec::from_iter(find(&root, &site, &containers, &units).iter().map(Part::label)).join(", "),
            "container ntfy, mail.timer, /root/drafts, /srv/stacks/ntfy, /var/lib/docker/volumes/ntfy_cache/_data, /var/vmail, new.org, ntfy.org"
        );
    }

    #[test]
    fn a_mount_of_a_database_without_a_path_hides_no_directory() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().into());
        std::fs::create_dir_all(root.join("/srv/new")).unwrap();
        std::fs::write(root.join("/srv/new/a"), "").unwrap();
        let database = json!({
            "on": [], "installation": { "Container": "db" }, "port": 1, "alone": "Write", "patience_ms": 1, "endpoint": null, "is_direct": false,
        });
        let databases = [("db".parse().unwrap(), serde_json::from_value(database).unwrap())].into();
        let listed = json!([{ "Names": ["/db"], "Mounts": [{ "Type": "tmpfs", "Source": "" }] }]);
        let containers: Vec<Running> = serde_json::from_value(listed).unwrap();
        let parts = find(&root, &Site { databases, ..Site::default() }, &containers, &[]);
        assert_eq!(parts, [Part::Path("/srv/new".into())].into());
    }

    #[test]
    fn the_new_volume_of_another_docker_run_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let (root, name) = (Root(directory.path().into()), "0".repeat(64));
        let volume = format!("{VOLUMES}/{name}/_data");
        for file in [format!("{volume}/a"), path_for("chat")].map(|file| root.join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
        for (target, is_found) in [("/data", true), ("/tmp", false)] {
            let mounts = json!([{ "Name": name, "Source": volume, "Destination": target }]);
            let containers: Vec<Running> =
                serde_json::from_value(json!([{ "Names": ["/chat"], "Mounts": mounts }])).unwrap();
            let parts = find(&root, &Site::default(), &containers, &[]);
            assert_eq!(parts.contains(&Part::Path(volume.clone())), is_found, "{target}");
        }
    }

    #[test]
    fn a_hidden_directory_counts_in_the_home_of_a_service() {
        let directory = tempfile::tempdir().unwrap();
        let (root, home) = (Root(directory.path().into()), |user| format!("{}/{user}", "/home"));
        let write = |path: &str, text: &str| {
            std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::fs::write(root.join(path), text).unwrap();
        };
        let accounts = ["red", "ann"].map(|user| format!("{user}:x:1:1::{}:/bin/sh\n", home(user)));
        write("/etc/passwd", &accounts.concat());
        write("/etc/systemd/system/red.service", "[Service]\nUser=red\n");
        for file in [
            "red/.flows/a",
            "red/.local/share/wiki/a",
            "red/.cache/a",
            "red/.nvm/a",
            "red/.bashrc",
            "ann/.notes/a",
        ] {
            write(&home(file), "");
        }
        let found = unknown_hidden_directories(&root, &[home("red/.nvm")], &["red.service".into()]);
        assert_eq!(found, ["red/.flows", "red/.local/share/wiki"].map(home));
    }

    #[needs(root)]
    #[test]
    fn the_data_of_a_packaged_service_and_of_rootless_containers_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().into());
        let rootless = ["/root", ".local/share/docker"].join("/");
        let of_users = "/var/lib/grafana /var/lib/private/ntfy /var/lib/postfix /var/lib/redis";
        for (paths, owner) in [(of_users, 999), (&rootless, 0), ("/var/lib/logrotate", 0)] {
            for path in paths.split(' ').map(|path| root.join(path)) {
                std::fs::create_dir_all(&path).unwrap();
                std::fs::write(path.join("a"), "").unwrap();
                std::os::unix::fs::chown(path, Some(owner), None).unwrap();
            }
        }
        let accounting = Some(Accounting { leave_out: ["redis-server.service".into()].into() });
        let parts = find(&root, &Site { accounting, ..Site::default() }, &[], &[]);
        assert_eq!(
            Vec::from_iter(parts.iter().map(Part::label)),
            [&rootless, "/var/lib/grafana", "/var/lib/private/ntfy"]
        );
    }
}

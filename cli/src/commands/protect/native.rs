//! Adds what runs outside containers to the plan: units, packages, and their directories.

use super::plan::{Fate, Job, Plan};
use super::survey::{Listener, Survey, Unit};
use super::{cron, packages, people, php, redis, rest};
use std::collections::BTreeSet;
use std::net::IpAddr;
use stead_proto::features::database::spec::{Installation, MYSQL_UNIT, cluster_of_unit};
use stead_proto::features::files::spec::Owners;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::values::is_plain_path;

pub(super) const WEB_SERVERS: [&str; 3] = ["nginx.service", "apache2.service", "caddy.service"];
/// Beginnings of the names of units that every server has for itself.
const SYSTEM_UNITS: &str = "systemd- dbus ssh cron getty@ serial-getty@ console-getty container-getty@ user@ docker containerd rsyslog atd \
    fail2ban crowdsec ufw firewalld postfix exim4 chrony ntp unattended- qemu- cloud- droplet- do-agent snap polkit udisks multipathd irqbalance \
    networkd- NetworkManager ModemManager ifup@ dhcpcd unbound dnsmasq tailscaled wg-quick@ packagekit auditd acpid haveged uuidd smartmontools \
    mdmonitor open-vm-tools vgauth amazon-ssm google- apache-htcacheclean memcached fwupd upower walinuxagent";
const REDIS_UNITS: &str = "redis valkey";
/// Only a mirror can copy their data.
const STORE_UNITS: &str =
    "mongod elasticsearch opensearch meilisearch influx clickhouse couchdb minio dovecot";
const INBOXES: &str = "/var/mail";

/// `standby` is unknown in a check.
pub(super) fn add(plan: &mut Plan, survey: &Survey, standby: Option<&Survey>, caches: &[String]) {
    // What becomes of Redis depends on the application.
    let (redis, others): (Vec<_>, Vec<_>) =
        survey.units.iter().partition(|unit| begins_with_any(&unit.name, REDIS_UNITS));
    others.into_iter().for_each(|unit| add_unit(plan, survey, unit, caches));
    people::add(plan, survey, standby);
    redis.into_iter().for_each(|unit| add_unit(plan, survey, unit, caches));
    for listener in survey.listeners.iter().filter(|listener| listener.is_public) {
        add_listener(plan, listener, survey.sources(listener));
    }
    if survey.ufw.is_some() || standby.is_some_and(|standby| standby.ufw.is_some()) {
        plan.notes.push("stead will add rules to ufw for its own UDP ports 7832 to 7834, for the copies of databases in containers, and on the standby for the site's ports.".into());
    }
    plan.names.extend(survey.names.iter().cloned());
    php::add_sessions(plan, survey);
    rest::add(plan, survey);
    packages::add(plan, survey, standby);
    cron::add(plan, survey);
}

/// `sources` are those for which ufw opens the port, unless that is everybody.
fn add_listener(plan: &mut Plan, listener: &Listener, sources: Option<BTreeSet<&str>>) {
    let Listener { is_tcp, port, unit, .. } = listener;
    let rule = format!("{port}{}", if *is_tcp { "" } else { "/udp" });
    match (is_tcp, *port, unit.as_str(), sources) {
        (.., Some(sources)) if sources.is_empty() => {}
        (true, port, "ssh.service" | "sshd.service", _) => plan.ssh_port = Some(port),
        // Their ports come from the Compose files.
        (_, _, "docker.service" | "stead.service", _) | (false, 68 | 546, ..) | (true, 22, ..) => {}
        // The standby admits whom this server is measured to admit.
        (true, port @ (80 | 443), ..) => _ = plan.ports.insert(port),
        // Such a port serves certain peers, so it does not move with the site.
        (.., Some(sources)) => {
            for source in sources {
                let is_address =
                    source.split('/').next().is_some_and(|address| address.parse::<IpAddr>().is_ok());
                if is_address {
                    plan.open.insert(format!("{rule} from {source}"));
                } else {
                    // [firewall] knows no interfaces, but the measurement does.
                    plan.open.insert(rule.clone());
                }
            }
        }
        (true, port, unit, None) if is_job(plan, unit) => _ = plan.other_ports.insert(port),
        (false, port, unit, None) if is_job(plan, unit) => plan.add_udp_port(port, unit),
        (.., None) => _ = plan.open.insert(rule),
    }
}

fn is_job(plan: &Plan, unit: &str) -> bool {
    plan.jobs.iter().any(|job| job.target.name() == unit)
}

fn add_unit(plan: &mut Plan, survey: &Survey, unit: &Unit, caches: &[String]) {
    let name = unit.name.as_str();
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    let is_cache = caches.iter().any(|cache| [name, stem].contains(&cache.as_str()));
    if let Some(why) = refusal(plan, survey, name).filter(|_| !is_cache) {
        return plan.leave(name, stem, why);
    }
    match name {
        MYSQL_UNIT => return plan.add(name, stem, Fate::Database(Installation::MySql)),
        _ if name == "mariadb.service" || cluster_of_unit(name).is_some() => {
            return plan.add(
                name,
                stem.split('@').next().unwrap_or(stem),
                Fate::Database(Installation::Unit(name.into())),
            );
        }
        _ if begins_with_any(name, SYSTEM_UNITS) && (!unit.is_own || name.starts_with("snap")) => return,
        _ if unit.command.contains("docker") && unit.command.contains("compose") && unit.started == name => {
            return plan.obstacles.push(format!("Disable {name} with `systemctl disable {name}`. stead starts the containers, on one server only."));
        }
        _ if is_cache => plan.add(name, stem, Fate::Cache),
        _ if begins_with_any(name, REDIS_UNITS) => add_redis(plan, survey, name, stem),
        _ if begins_with_any(name, STORE_UNITS) => {
            plan.jobs.push(Job::of_unit(stem, name, 0));
            if stem == "dovecot" {
                plan.add(INBOXES, stem, Fate::Mirror { is_of_root: true, owners: Owners::Names });
            }
        }
        _ if plan.stops_php && php::runs_in(name) => plan.jobs.push(Job::of_unit(stem, name, 1)),
        _ if WEB_SERVERS.contains(&name) => plan.web_server = Some(name.into()),
        // It does nothing without a visitor.
        _ if php::is_fpm(name) => {
            let socket = survey.sockets.get(name).filter(|path| is_plain_path(path));
            plan.php.extend(socket.map(|path| (name.into(), path.clone())));
        }
        // The service of a timer runs when that says so.
        _ if survey.units.iter().any(|other| other.name != name && other.started == name) => {}
        _ if name.ends_with(".socket") => plan.jobs.push(Job::of_unit(&format!("{stem}-socket"), name, 0)),
        _ => {
            let is_served = unit.command.contains("gunicorn")
                || unit.command.contains("uwsgi")
                || unit.command.contains("puma");
            let listens = survey.listeners.iter().filter(|listener| listener.is_tcp && listener.unit == name);
            let rank = listens
                .map(|listener| 1 + u8::from([80, 443].contains(&listener.port)))
                .max()
                .unwrap_or(is_served.into());
            plan.jobs.push(Job::of_unit(stem, name, rank));
        }
    }
    plan.release.units.extend([unit.name.clone(), unit.started.clone()]);
    plan.add_paths_of(survey, name, stem);
}

/// Why the unit of a store cannot become a job.
fn refusal(plan: &Plan, survey: &Survey, unit: &str) -> Option<&'static str> {
    let takes_mail = survey.listeners.iter().any(|listener| listener.is_public && listener.port == 25);
    let store = STORE_UNITS.split_whitespace().find(|store| unit.starts_with(store));
    // A directory of root would be taken for settings.
    let has_data = |store: &str| {
        let mut own = survey.places.iter().filter(|(path, facts)| facts.owner != 0 && path.contains(store));
        store == "dovecot" || own.any(|(path, _)| survey.found.contains(path))
    };
    if unit.starts_with("rabbitmq") {
        Some("its data works only on a server with this host name")
    } else if unit.starts_with("dovecot") && takes_mail {
        Some("this server takes mail from others, and stead cannot move a mail server")
    } else if store.is_some_and(|store| !has_data(store)) {
        Some("stead does not know where this store has its data. Give that a mirror: see docs/mirrors.md")
    } else if store.is_some() && plan.mirrors.is_none() {
        Some(
            "only a mirror can copy this store, and that needs an application that is stopped on the standby",
        )
    } else {
        None
    }
}

fn add_redis(plan: &mut Plan, survey: &Survey, unit: &str, name: &str) {
    let product = name.split('-').next().unwrap_or(name);
    let (directory, job) = (format!("/var/lib/{product}"), JobTarget::Unit(unit.into()));
    let fate = if plan.front().is_none() {
        redis::uncovered(name, "the application runs on both servers, and Redis could run on only one")
    } else if name.ends_with("-server") && survey.places.contains_key(&directory) {
        redis::fate(plan, survey, name, &directory, job)
    } else {
        redis::uncovered(name, "stead has not found its data")
    };
    if fate.is_backed_up() {
        plan.add(&directory, name, fate);
        plan.add(&format!("/etc/{product}"), name, Fate::Release);
        plan.jobs.push(Job::of_unit(product, unit, 0));
    } else {
        plan.add(unit, name, fate);
    }
}

fn begins_with_any(name: &str, beginnings: &str) -> bool {
    beginnings.split_whitespace().any(|start| name.starts_with(start))
}

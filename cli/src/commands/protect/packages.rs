//! Adds the packages that the standby lacks to the plan, and their settings in /etc.
//!
//! A fresh standby shows what belongs to any server. So without one, as in a check, this adds little.

use super::plan::{Fate, Plan};
use super::survey::Survey;
use crate::words::list;
use stead_proto::limits::RELEASE_NAMES_MAX;
use stead_proto::site::values::is_plain_path;

/// Beginnings of the names of packages that fit only their own machine, or that stead installs itself.
const SYSTEM_PACKAGES: &str = "linux- grub shim- firmware- cloud- qemu- open-vm- initramfs intel-micro amd64-micro efibootmgr ifupdown \
    netplan systemd ubuntu- hc-utils droplet- do-agent tailscale ufw docker containerd stead nftables restic chrony ntp google- amazon-ssm \
    walinuxagent network-manager dhcp isc-dhcp resolvconf openssh";
/// No release may have their settings, because the agent writes its own there.
const DATABASES: [&str; 3] = ["mysql", "postgresql", "mariadb"];
/// For cron, and for the units of users.
const SPARE_PACKAGES: usize = 2;

pub(super) fn add(plan: &mut Plan, survey: &Survey, standby: Option<&Survey>) {
    for file in &survey.own_logins {
        plan.notes.push(format!(
            "{file} needs further files, so it is not copied. Put them all on the standby yourself."
        ));
    }
    if plan.release.units.is_empty() {
        return;
    }
    let is_missing = |package: &str| {
        let is_of_system = SYSTEM_PACKAGES.split_whitespace().any(|start| package.starts_with(start));
        !is_of_system && standby.is_some_and(|standby| !standby.installed.contains(package))
    };
    plan.release.packages.extend(survey.chosen.iter().filter(|package| is_missing(package)).cloned());
    add_recommended(plan, survey, is_missing);

    let is_used = |plan: &Plan, package: &String| {
        plan.release.packages.contains(package) || plan.places.iter().any(|place| place.user == *package)
    };
    let whole = Vec::from_iter(survey.settings.iter().filter(|(package, _)| is_used(plan, package)));
    let is_database = |package: &str| DATABASES.iter().any(|own| package.starts_with(own));
    for (package, path) in whole.into_iter().chain(survey.edited.iter().filter(|(it, _)| is_missing(it))) {
        if is_plain_path(path) && !is_database(package) {
            plan.add(path, package, Fate::Release);
        }
    }
    for (path, packages) in survey.extended.iter().filter(|(path, _)| is_plain_path(path)) {
        if packages.iter().all(|package| is_missing(package) && !is_database(package)) {
            plan.add(path, "", Fate::Release);
        }
    }
    let is_new = |path: &&String| standby.is_some_and(|standby| !standby.own_settings.contains(*path));
    for path in survey.own_settings.iter().filter(is_new) {
        plan.add(path, "", Fate::Release);
    }
}

/// apt has installed them on the first server, and an application may use them without saying so. Libraries come last.
fn add_recommended(plan: &mut Plan, survey: &Survey, is_missing: impl Fn(&str) -> bool) {
    let wanted = survey.recommends.iter().filter(|(by, package)| is_missing(by) && is_missing(package));
    let mut wanted = Vec::from_iter(wanted.map(|(_, package)| package));
    wanted.sort_by_key(|package| (package.starts_with("lib"), *package));
    wanted.dedup();
    let room = (RELEASE_NAMES_MAX - SPARE_PACKAGES).saturating_sub(plan.release.packages.len());
    let others = wanted.split_off(room.min(wanted.len()));
    plan.release.packages.extend(wanted.into_iter().cloned());
    if !others.is_empty() {
        plan.notes.push(format!(
            "A release has no room for these recommended packages. If the site needs one, install it on the standby: {}.",
            list(&others)
        ));
    }
}

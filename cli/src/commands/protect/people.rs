//! Adds the accounts of people to the plan, with their units of `systemctl --user`.

use super::plan::{Fate, Job, Plan};
use super::survey::{Account, Survey};
use crate::words::list;
use stead_proto::features::release::listing::is_account;
use stead_proto::site::values::is_plain_path;

/// Those that the standby gets.
pub(super) fn of(survey: &Survey) -> impl Iterator<Item = &Account> {
    survey
        .accounts
        .iter()
        .filter(|account| account.is_person && is_account(&account.name) && is_plain_path(&account.home))
}

/// `standby` is unknown in a check.
pub(super) fn add(plan: &mut Plan, survey: &Survey, standby: Option<&Survey>) {
    let is_there =
        |name: &&String| standby.is_some_and(|it| it.accounts.iter().any(|other| other.name == **name));
    let (there, names): (Vec<_>, Vec<_>) = of(survey).map(|account| &account.name).partition(is_there);
    if !there.is_empty() {
        plan.notes.push(format!(
            "The standby has the account {} already, which keeps its password. It loses the keys and groups that it lacks on this server, unless you log in with it.",
            list(&there)
        ));
    }
    if !names.is_empty() {
        plan.notes.push(format!(
            "The standby will get the login of {}, with the same keys, password, groups, shell and expiry. Its sshd will first refuse what this one refuses.",
            list(&names)
        ));
    }
    for (unit, user) in &survey.other_units {
        let problem = match of(survey).find(|account| account.name == *user) {
            _ if user == "systemd" => {
                "stead cannot move a socket with Accept=yes. Make it a service in /etc/systemd/system".into()
            }
            None => "it is a unit of `systemctl --user` for an account without a login. Make it a unit of the system".into(),
            Some(account) if standby.is_some_and(|standby| has_other_number(standby, account)) => {
                format!("{user} needs the number {} on the standby, for the units of `systemctl --user`", account.uid)
            }
            Some(account) => {
                add_units_of(plan, survey, account);
                continue;
            }
        };
        plan.leave(unit, user, problem);
    }
}

/// His own systemd becomes a job.
fn add_units_of(plan: &mut Plan, survey: &Survey, Account { name, uid, home, .. }: &Account) {
    let unit = format!("user@{uid}.service");
    if !plan.release.units.insert(unit.clone()) {
        return;
    }
    plan.add_paths_of(survey, &unit, name);
    let is_his = |unit: &str| survey.other_units.iter().any(|(own, user)| own == unit && user == name);
    let listens = survey.listeners.iter().any(|listener| listener.is_tcp && is_his(&listener.unit));
    plan.jobs.push(Job::of_unit(&format!("units-of-{name}"), &unit, listens.into()));
    plan.add(&format!("{home}/.config/systemd"), name, Fate::Release);
    plan.add(&format!("/var/lib/systemd/linger/{name}"), name, Fate::Release);
    plan.release.packages.insert("libpam-systemd".into());
}

fn has_other_number(standby: &Survey, account: &Account) -> bool {
    standby.accounts.iter().any(|other| (other.name == account.name) != (other.uid == account.uid))
}

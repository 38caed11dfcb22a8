//! The JSON and text of `stead restore`.

use super::sets::{Chosen, Listed};
use crate::exit::Exit;
use crate::json::Document;
use crate::output::Outcome;
use crate::render::{Paint, Table};
use crate::words::{date, list, size, span, terminal_safe};
use serde::Serialize;

/// `restore --list`.
#[derive(Debug, Serialize)]
pub(super) struct Sets {
    /// The oldest first.
    pub(super) sets: Vec<Listed>,
}

/// `restore`.
#[derive(Debug, Serialize)]
pub(super) struct Restored {
    pub(super) server: String,
    /// The time of the oldest dump.
    pub(super) data_unix_ms: u64,
    /// The names that point to the server now.
    pub(super) pointed: Vec<String>,
    /// Whether all data is back, all runs, and the domain has changed as was asked. Otherwise the first steps say what is missing.
    pub(super) complete: bool,
    /// The most urgent first.
    pub(super) next_steps: Vec<String>,
    pub(super) took_ms: u64,
}

impl Document for Sets {
    const KIND: &'static str = "offsite-backups";
}

impl Document for Restored {
    const KIND: &'static str = "restored-site";
}

impl Outcome for Sets {
    fn text(&self, paint: Paint) -> String {
        if self.sets.is_empty() {
            return "That place has no backup of a whole site.\n".into();
        }
        let mut table = Table::new(["time, for --at", "size"]);
        self.sets.iter().for_each(|set| table.row([date(set.unix_ms), size(set.bytes)]));
        table.render(paint)
    }

    fn exit(&self) -> Exit {
        Exit::Ok
    }
}

impl Outcome for Restored {
    fn text(&self, _: Paint) -> String {
        let domain = if self.pointed.is_empty() {
            "The domain does not point to it.".into()
        } else {
            format!("The DNS records of {} point to it now.", list(&self.pointed))
        };
        let warning =
            if self.complete { "" } else { "The restore is NOT complete: see the first steps below. " };
        format!(
            "\n{warning}{} serves the site as it was on {}. {domain} That took {}.\n\nNext:\n- {}\n",
            self.server,
            date(self.data_unix_ms),
            span(self.took_ms),
            self.next_steps.join("\n- ")
        )
    }

    fn exit(&self) -> Exit {
        if self.complete { Exit::Ok } else { Exit::Degraded }
    }
}

/// What the operator must do before the site is whole. `broken` are the pages, units and containers that do not work.
pub(super) fn repairs(chosen: &Chosen, broken: &[String]) -> Vec<String> {
    let (site, mut steps) = (&chosen.site, Vec::new());
    if !broken.is_empty() {
        steps.push(terminal_safe(&format!("Repair {}, which did not work.", list(broken))));
    }
    let is_loaded = |name| {
        site.databases
            .get(name)
            .is_none_or(|it| it.installation.own_unit().is_some() || it.installation.bridged().is_some())
    };
    let missing = site
        .databases
        .keys()
        .chain(site.files.keys())
        .filter(|name| chosen.dump_of(name).is_none() || !is_loaded(name));
    steps.extend(missing.map(|name| {
        format!(
            "The data of {name} is NOT restored. If it has a backup, load that by hand: see docs/restore.md."
        )
    }));
    for (name, spec) in
        site.databases.iter().filter(|(_, spec)| !spec.is_direct && spec.installation.bridged().is_none())
    {
        steps.push(format!(
            "Point the application to the own port of the database {name}. Nothing listens on port {}.",
            spec.port
        ));
    }
    steps
}

/// What follows each restore.
pub(super) fn next_steps(chosen: &Chosen, has_ufw: bool) -> Vec<String> {
    let (site, lacks) = (&chosen.site, if has_ufw { "no backup" } else { "no firewall and no backup" });
    let mut steps = vec![
        "After a break-in, close the way in first, and change each secret that the old servers had.".into(),
        format!("This server has {lacks}. Run `stead protect` again, with a new --out."),
    ];
    if !chosen.description.people.trim().is_empty() {
        steps.push("The accounts of people have no password and no SSH key. Give them new ones.".into());
    }
    let mut rules = chosen.description.restrictions.iter().flat_map(|restrictions| &restrictions.ports);
    if rules.any(|rule| !rule.admission.is_public()) {
        steps.push("It admits only the addresses that the old server admitted, and yours for SSH. See docs/hardening.md to change that.".into());
    }
    if !site.certificates.is_empty() {
        steps.push("Check that something renews the certificates, as with `certbot renew --dry-run`.".into());
    }
    if let Some(accounting) = site.accounting.as_ref().filter(|it| !it.leave_out.is_empty()) {
        steps.push(terminal_safe(&format!(
            "The backup does not have {}.",
            list(&Vec::from_iter(&accounting.leave_out))
        )));
    }
    steps
}

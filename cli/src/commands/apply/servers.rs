//! What `stead apply` does by ssh before it applies a file: it tries new health checks, copies secrets, and offers packages.
//!
//! **Invariant.** ssh is optional: what cannot be done without it is reported, and the file is applied anyway. A machine
//! gets no secret unless it has the key of that member, and an isolated server is left alone.

use super::ApplyArgs;
use crate::agreement::Agreement;
use crate::commands::shared::change::agrees;
use crate::commands::shared::servers::checks::{DryRuns, Present};
use crate::commands::shared::servers::supplies::{Packages, Supplies, programs_needed_on};
use crate::commands::shared::servers::{Reached, destinations};
use crate::commands::shared::session::Session;
use crate::exit::Failure;
use crate::json::FindingKind;
use crate::output::{note, warn};
use crate::view;
use crate::words::list;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use stead_deploy::servers::Host;
use stead_node::dns::Findings;
use stead_proto::roster::Member;
use stead_proto::site::Site;
use stead_proto::state::State;

/// The servers, as far as they were examined for a site.
#[derive(Default)]
pub(super) struct Servers {
    hosts: Vec<(Member, Host)>,
    dry_runs: DryRuns,
    supplies: Supplies,
    /// About the servers whose files and packages are unknown.
    warnings: Vec<String>,
}

impl Servers {
    /// Changes nothing. Connects only if there is a reason to.
    pub(super) async fn examine(
        session: &Session,
        agreement: &Agreement<'_>,
        args: &ApplyArgs,
        next: &Site,
    ) -> Self {
        let Some(state) = agreement.state() else { return Self::default() };
        let mut servers = Self { dry_runs: DryRuns::of(&Present::of(agreement), next), ..Self::default() };
        // A deployment may have stopped for lack of a package.
        let lacks_supplies = view::faults(agreement)
            .iter()
            .any(|fault| matches!(fault.kind, FindingKind::MissingFile | FindingKind::Setup));
        let needs_supplies = needs_more(state, next) || lacks_supplies;
        // Applying the same file again is how an operator has secrets copied.
        if servers.dry_runs.is_empty() && !needs_supplies && state.site != *next {
            return servers;
        }
        let mut unreached: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for member in state.members.values().filter(|member| !state.is_isolated(member.id)) {
            let connected = if args.no_ssh {
                Err("--no-ssh was given".into())
            } else {
                destinations::connect(session, &args.ssh, member).await
            };
            match connected {
                Ok(host) => servers.hosts.push((member.clone(), host)),
                Err(why) => {
                    if member.role.serves() {
                        servers.dry_runs.mark_not_checked(&member.name, &why);
                    }
                    unreached.entry(why).or_default().push(member.name.as_str());
                }
            }
        }
        servers.warnings.extend(unreached.iter().filter(|_| needs_supplies).map(|(why, names)| {
            format!("Secret files and packages were not checked on {}: {why}.", list(names))
        }));
        let reached = reached(&servers.hosts);
        servers.dry_runs.run(next, &Vec::from_iter(reached.iter().map(|server| (*server, None)))).await;
        match Supplies::survey(next, Some(&args.file), &reached).await {
            Ok(supplies) => servers.supplies = supplies,
            Err(error) => {
                servers.warnings.push(format!("Secret files and packages were not checked: {error}."))
            }
        }
        servers
    }

    /// For `--check`.
    pub(super) fn findings(&self) -> Findings {
        let mut warnings = match self.dry_runs.refuse_harm() {
            Ok(()) => self.dry_runs.next_steps(),
            Err(refusal) => vec![format!("`stead apply` would refuse this file. {refusal}")],
        };
        warnings.extend(self.not_checked());
        let mut notes = self.dry_runs.passed();
        notes.extend(self.planned().iter().map(|line| format!("Planned on {line}.")));
        Findings { warnings, notes }
    }

    /// Prints the results of the health checks. Fails if one would harm the site.
    pub(super) fn judge_checks(&self, args: &ApplyArgs) -> Result<(), Failure> {
        if !args.allow_failing_checks {
            self.dry_runs.refuse_harm()?;
        }
        self.dry_runs.passed().iter().for_each(|line| note(&format!("stead: {line}")));
        self.dry_runs.not_checked().iter().for_each(|line| note(&format!("warning: {line}")));
        self.warnings.iter().for_each(|line| warn(line));
        Ok(())
    }

    /// Returns the servers that were changed.
    pub(super) async fn deliver(&mut self, session: &Session, args: &ApplyArgs) -> Vec<String> {
        let mut packages = Packages::Leave;
        if !self.supplies.missing_programs().is_empty() {
            let question =
                format!("Planned changes:\n  {}\nInstall the packages?", self.planned().join("\n  "));
            // Ask only on a terminal: scripts rely on there being no prompt.
            if args.yes || (std::io::stdin().is_terminal() && agrees(question).await) {
                packages = Packages::Install;
            }
        }
        let changed = self.supplies.deliver_holders_first(session, &reached(&self.hosts), packages).await;
        changed.iter().filter(|(_, kinds)| !kinds.is_empty()).map(|(server, _)| server.to_string()).collect()
    }

    pub(super) fn print_next_steps(&self) {
        let steps = [self.supplies.next_steps(), self.dry_runs.next_steps()].concat();
        if !steps.is_empty() {
            note(&format!("Next steps:\n- {}", steps.join("\n- ")));
        }
    }

    fn not_checked(&self) -> Vec<String> {
        [self.dry_runs.not_checked(), self.warnings.clone()].concat()
    }

    fn planned(&self) -> Vec<String> {
        let of = |(member, _): &(Member, Host)| {
            let planned = self.supplies.planned(&member.name, Packages::Install);
            (!planned.is_empty()).then(|| format!("{}: {}", member.name, planned.join(", ")))
        };
        self.hosts.iter().filter_map(of).collect()
    }
}

fn reached(hosts: &[(Member, Host)]) -> Vec<Reached<'_>> {
    hosts
        .iter()
        .map(|(member, host)| Reached { name: &member.name, role: member.role, host, runs_agent: true })
        .collect()
}

/// Whether `next` needs a file or a program on some server that the present site does not need there.
fn needs_more(state: &State, next: &Site) -> bool {
    let needs_more = |Member { name, role, .. }: &Member| {
        let programs = programs_needed_on(&state.site, name);
        !next.files_needed_on(name, *role).is_subset(&state.site.files_needed_on(name, *role))
            || programs_needed_on(next, name).iter().any(|program| !programs.contains(program))
    };
    state.members.values().any(needs_more) || (next.firewall.is_some() && state.site.firewall.is_none())
}

//! What the operator must do after `stead unprotect`.
//!
//! **Invariant.** No step has him delete data before he has looked at it.

use crate::agreement::Agreement;
use crate::features::certificates::directory_of;
use crate::words::{list, terminal_safe};
use stead_deploy::servers::dependents::Dependents;
use stead_proto::id::Name;
use stead_proto::roster::Member;
use stead_proto::state::State;

pub(super) const LAST: &str =
    "Revoke the tokens that stead had, and delete the mesh's directory in ~/.config/stead on this machine.";
/// A server that has lost power as the primary often has one.
const FIND_EARLIER_COPIES: &str = r"find / -regex '.*stead/.*\(previous\|replaced\)-[0-9T]*Z' -prune";

/// The server that goes on, as ssh shows it.
pub(super) struct Kept<'a> {
    pub(super) member: &'a Member,
    pub(super) dependents: &'a Dependents,
    /// Such as ufw.
    pub(super) has_own_firewall: bool,
}

/// The most urgent first.
pub(super) fn all(agreement: &Agreement<'_>, state: &State, kept: &Kept<'_>) -> Vec<String> {
    let (site, server, mut steps) = (&state.site, &kept.member.name, Vec::new());
    if site.firewall.is_some() && !kept.has_own_firewall {
        steps.push(format!(
            "Set up a firewall on {server}, unless it has one of its own. That of stead is gone."
        ));
    }
    steps.extend(for_callers(server, kept.dependents));
    for (name, spec) in &site.certificates {
        let directory = directory_of(name, spec);
        steps.push(if kept.dependents.of_certbot.contains(&directory) {
            format!("certbot's certificate takes the place of {name} again. Test its renewal on {server}: `certbot renew --dry-run`.")
        } else {
            format!("Renew the certificate {name} by other means, such as certbot. Its files stay, but stead no longer renews them.")
        });
    }
    for (name, spec) in &site.backups {
        let servers = list(&Vec::from_iter(spec.servers.iter().map(Name::as_str)));
        steps.push(format!(
            "Replace the backup {name}. Its snapshots stay in {} on {servers}, and need the password of {}.",
            spec.directory, spec.password_file
        ));
    }
    if let Some(offsite) = &site.offsite {
        steps.push(format!(
            "Replace the offsite backup. What is at {} stays, and `stead restore` can read it.",
            offsite.location
        ));
    }
    for (name, spec) in &site.databases {
        if let Some(bridged) = spec.installation.bridged() {
            steps.push(format!(
                "Look through {} on {server} before you delete it. It may have commits of the database {name} that were set aside.",
                bridged.directory()
            ));
            continue;
        }
        let (port, command) =
            (spec.port, format!("`systemctl disable --now database-port-{}.socket`", spec.port));
        steps.push(if spec.is_direct {
            format!("Run {command}, unless something still reaches the database {name} at port {port}.")
        } else {
            format!("Point the application to the own port of the database {name}. Until then systemd passes port {port} on; afterwards run {command}.")
        });
    }
    if !site.databases.is_empty() {
        steps.push(format!(
            "Look for earlier copies of a database on {server}: `{FIND_EARLIER_COPIES}`. They no longer expire. Delete those that you do not need."
        ));
    }
    steps.extend(for_others(agreement, state, kept.member));
    for (_, host) in site.endpoints.values().flat_map(|spec| spec.domains()) {
        steps.push(format!("Delete the TXT record of _stead.{host}."));
    }
    if let Some(user) = &site.watch.login {
        steps.push(format!("Delete stead's lines from the authorized_keys of {user}."));
    }
    steps.push(LAST.into());
    steps
}

pub(super) fn for_callers(server: &Name, dependents: &Dependents) -> Option<String> {
    let files = Vec::from_iter(dependents.callers.iter().map(|file| terminal_safe(file)));
    (!files.is_empty()).then(|| {
        format!(
            "Take `stead if-holder --` out of {} on {server}. Until then, a small script in the place of stead runs these jobs.",
            list(&files)
        )
    })
}

fn for_others(agreement: &Agreement<'_>, state: &State, kept: &Member) -> Vec<String> {
    let others = state.members.values().filter(|member| member.id != kept.id && member.role.serves());
    let others = Vec::from_iter(others.map(|member| member.name.as_str()));
    let mut steps = Vec::new();
    let mut comparisons =
        state.trusted().filter_map(|node| agreement.recent_report_of(node)?.release()?.comparison.as_ref());
    if comparisons.any(|comparison| comparison.count > 0) {
        steps.push(format!("The servers have different code. Check that {} has the newest.", kept.name));
    }
    if !others.is_empty() {
        steps.push(format!(
            "Stop the application on {}: its data is no longer kept current. Delete no machine before you have checked the site on {}, \
             and have a new backup.",
            list(&others),
            kept.name
        ));
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;
    use crate::site_file::SiteFile;

    fn steps(dependents: &Dependents, has_own_firewall: bool) -> String {
        let answers = sample::healthy();
        let agreement = Agreement::of(&answers);
        let mut state = agreement.state().unwrap().clone();
        let text = "[firewall]\nallow = ['ssh']\n[certificate.www]\nnames = ['www.example.org']\n\
                    dns = { service = 'cloudflare', zone = 'example.org', token_file = '/etc/stead/dns.token' }\n";
        state.site = SiteFile::parse("site", text).unwrap().site;
        let member = state.members.values().next().unwrap();
        all(&agreement, &state, &Kept { member, dependents, has_own_firewall }).join("\n")
    }

    #[test]
    fn the_list_names_cron_jobs_and_knows_of_ufw_and_certbot() {
        let dependents = Dependents {
            callers: ["/etc/cron.d/dump".into()].into(),
            of_certbot: ["/etc/stead/certificates/www".into()].into(),
        };
        insta::assert_snapshot!("with_dependents", steps(&dependents, true));
        insta::assert_snapshot!("without_dependents", steps(&Dependents::default(), false));
    }
}

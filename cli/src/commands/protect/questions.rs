//! What the survey cannot tell. Each answer has a flag, and is asked for only on a terminal.

use super::ProtectArgs;
use super::overrides::Managed;
use super::plan::Plan;
use super::site_text::Choices;
use super::survey::Survey;
use crate::client::aliases::{Lead, lead_of};
use crate::exit::Failure;
use crate::output::{note, warn};
use crate::progress;
use crate::site_file::{SiteFile, toml_text};
use crate::words::terminal_safe;
use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::net::IpAddr;
use stead_deploy::servers::ssh::quoted;
use stead_node::dns::{LookupError, NameServers};
use stead_proto::features::absence::accounting::Part;
use stead_proto::id::Name;
use stead_proto::site::Site;

/// Without `addresses`, `cnames`, `floating_ip`, `offsite`, `reload` and `left_out`.
pub(super) async fn choices(
    args: &ProtectArgs,
    plan: &Plan,
    servers: [String; 3],
) -> Result<Choices, Failure> {
    let found = Vec::from_iter(plan.names.iter().filter(|name| !name.contains('*')).cloned());
    let domains = match (args.domains.as_slice(), found.as_slice()) {
        ([], [only]) => vec![only.clone()],
        ([], _) => {
            let hint = if found.is_empty() {
                String::new()
            } else {
                format!(" The server knows {}.", terminal_safe(&found.join(", ")))
            };
            let answer = ask(
                args,
                &format!("Which names do visitors use? Name the main one first.{hint}"),
                "--domain NAME for each",
            )
            .await?;
            answer.split([' ', ',']).filter(|name| !name.is_empty()).map(String::from).collect()
        }
        (named, _) => named.to_vec(),
    };
    let domains = Vec::from_iter(domains.iter().map(|name| name.trim_end_matches('.').to_lowercase()));
    let dns = match &args.dns {
        Some(service) => service.clone(),
        None => {
            ask(
                args,
                "Which DNS service has the domain? For example cloudflare; docs/endpoints.md lists all.",
                "--dns SERVICE",
            )
            .await?
        }
    };
    let zone = args.zone.clone().unwrap_or_else(|| zone_of(domains.first().map_or("", String::as_str)));
    let (dns, dns_server, webhook) = (dns.to_lowercase(), args.dns_server.clone(), webhook(args).await?);
    let rehearses = !args.no_rehearsal;
    Ok(Choices { servers, domains, dns, zone, dns_server, webhook, rehearses, ..Choices::default() })
}

/// stead leaves a CNAME record alone, so such a name cannot be the main one. If no name server answers, `stead deploy` says so.
///
/// Returns the addresses of the other names.
pub(super) async fn look_up_names(choices: &mut Choices, draft: &Site) -> BTreeSet<IpAddr> {
    let Some((dns, _)) = draft.endpoints.values().find_map(|spec| spec.domain()) else { return [].into() };
    let (dns, names, mut addresses) = (dns.clone(), choices.domains.clone(), BTreeSet::new());
    let look_up = move || {
        let servers = NameServers::find(&dns).ok()?;
        let of = |name: String| (servers.query_records(&name), lead_of(&servers, &dns.zone, &name), name);
        Some(Vec::from_iter(names.into_iter().map(of)))
    };
    let found = progress::during("asking the name servers", tokio::task::spawn_blocking(look_up)).await;
    for (answer, lead, name) in found.ok().flatten().unwrap_or_default() {
        match answer {
            Ok(Some(records)) => addresses.extend(records.addresses),
            Err(LookupError::HostIsAlias(_)) => _ = choices.cnames.insert(name, lead),
            Ok(None) | Err(_) => {}
        }
    }
    choices.domains.sort_by_key(|name| choices.cnames.contains_key(name));
    addresses
}

/// A sentence for each name that would stay with the first server. `site` has the names that are not among the choices.
pub(super) fn names_left_behind(choices: &Choices, site: &Site) -> Vec<String> {
    let is_named = |name: &String| choices.domains.contains(name) || site.covers(&Part::Host(name.clone()));
    let problem = |(alias, lead): (&String, &Lead)| match lead {
        Lead::To(name) if !is_named(name) => Some(terminal_safe(&format!(
            "{alias} would not follow the site: its CNAME record leads to {name}, which is none of the site's names. \
             Add --domain {name} if this server serves that, or else give {alias} an A record."
        ))),
        Lead::To(_) | Lead::Outside(_) | Lead::Unknown => None,
    };
    choices.cnames.iter().filter_map(problem).collect()
}

/// If the domain has an IPv6 address of the first server, it keeps that, and gets one of the standby. `published` are the domain's addresses.
pub(super) fn keep_ipv6(
    choices: &mut Choices,
    [first, standby]: [(&Name, &Survey); 2],
    published: &BTreeSet<IpAddr>,
) {
    let Some(of_first) = first.1.ipv6.iter().find(|address| published.contains(address)) else { return };
    for (name, address) in [(first.0, Some(of_first)), (standby.0, standby.1.ipv6.first())] {
        if let Some(known) = choices.addresses.get_mut(name).filter(|known| known.iter().all(IpAddr::is_ipv4))
        {
            known.extend(address);
        }
    }
}

/// It may stay without an answer.
async fn webhook(args: &ProtectArgs) -> Result<Option<String>, Failure> {
    let question = "Whom should stead notify? Type the URL of a webhook, such as https://ntfy.sh/YOUR-SECRET-TOPIC, or nothing for nobody.";
    let webhook = match &args.notify {
        Some(url) => Some(url.clone()),
        None => answer(args, question).await,
    };
    match &webhook {
        Some(url) => check_webhook(url)?,
        None => warn(
            "nobody will be notified when something fails, so `stead away` will say no. --notify URL names a recipient.",
        ),
    }
    Ok(webhook)
}

/// site.toml names only the file, so its own check never sees the URL.
pub(super) fn check_webhook(url: &str) -> Result<(), Failure> {
    let section = format!("[notify.me]\nwebhook = {}\n", toml_text::quoted(url));
    SiteFile::parse("--notify", &section).map(drop).map_err(Failure::Problems)
}

/// The command that makes the containers of a new release, and starts none.
pub(super) fn reload(projects: &[Managed<'_>]) -> Vec<String> {
    let commands = Vec::from_iter(projects.iter().map(|managed| {
        [vec!["/usr/bin/docker".into()], managed.project.command("create", managed.services())].concat()
    }));
    match commands.as_slice() {
        [] => Vec::new(),
        [only] => only.clone(),
        all => {
            let lines =
                all.iter().map(|words| Vec::from_iter(words.iter().map(|word| quoted(word))).join(" "));
            vec!["/bin/sh".into(), "-ec".into(), Vec::from_iter(lines).join("; ")]
        }
    }
}

/// The last two labels, or three under a suffix such as `co.uk`. `stead deploy` checks it with the name servers.
fn zone_of(host: &str) -> String {
    let labels = Vec::from_iter(host.split('.'));
    let has_suffix =
        matches!(labels[..], [_, .., "co" | "com" | "org" | "net" | "ac", country] if country.len() == 2);
    labels.get(labels.len().saturating_sub(if has_suffix { 3 } else { 2 })..).unwrap_or_default().join(".")
}

pub(super) async fn ask(args: &ProtectArgs, question: &str, flag: &str) -> Result<String, Failure> {
    let unanswered = || Failure::Usage(format!("{question} Add {flag}. Nothing was changed."));
    answer(args, question).await.ok_or_else(unanswered)
}

pub(super) async fn answer(args: &ProtectArgs, question: &str) -> Option<String> {
    if args.yes || !std::io::stdin().is_terminal() {
        return None;
    }
    note(question);
    let line = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()?.ok()).await;
    line.ok().flatten().map(|line| line.trim().to_owned()).filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_is_checked_although_it_goes_into_a_file() {
        assert!(check_webhook("https://ntfy.sh/topic").is_ok() && check_webhook("me@example.org").is_err());
    }

    #[test]
    fn a_domain_keeps_its_ipv6_address_and_gets_none_that_it_had_not() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let [old, new]: [Name; 2] = ["old", "new"].map(|name| name.parse().unwrap());
        let first = Survey { ipv6: vec![ip("2001:db8::1"), ip("2001:db8::2")], ..Survey::default() };
        let standby = Survey { ipv6: vec![ip("2001:db8:1::1")], ..Survey::default() };
        let addresses_with = |published: &str| {
            let addresses =
                [(old.clone(), vec![ip("192.0.2.1")]), (new.clone(), vec![ip("192.0.2.2")])].into();
            let mut choices = Choices { addresses, ..Choices::default() };
            keep_ipv6(&mut choices, [(&old, &first), (&new, &standby)], &[ip(published)].into());
            format!("{:?}", Vec::from_iter(choices.addresses.values()))
        };
        assert_eq!(addresses_with("2001:db8::2"), "[[192.0.2.2, 2001:db8:1::1], [192.0.2.1, 2001:db8::2]]");
        assert_eq!(addresses_with("192.0.2.1"), "[[192.0.2.2], [192.0.2.1]]");
    }

    #[test]
    fn a_cname_record_must_lead_to_one_of_the_names() {
        let problems = |domains: &[&str]| {
            let cnames = [("www.a.org".into(), Lead::To("a.org".into()))].into();
            let domains = domains.iter().map(|name| (*name).into()).collect();
            names_left_behind(&Choices { domains, cnames, ..Choices::default() }, &Site::default()).len()
        };
        assert_eq!([problems(&["git.a.org", "www.a.org"]), problems(&["a.org", "www.a.org"])], [1, 0]);
    }

    #[test]
    fn the_zone_is_the_registered_domain() {
        let zones = ["www.example.org", "example.org", "a.b.example.co.uk", "example.co.uk", "www.co.com"]
            .map(zone_of);
        assert_eq!(zones, ["example.org", "example.org", "example.co.uk", "example.co.uk", "co.com"]);
    }
}

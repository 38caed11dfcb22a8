//! The floating IP that `stead protect` offers if both servers are at one provider.

use super::{ProtectArgs, questions};
use crate::exit::Failure;
use crate::output::warn;
use crate::site_file::toml_text::quoted;
use clap::Args;
use std::collections::BTreeSet;
use std::net::IpAddr;
use stead_node::floating::REGIONS;
use stead_proto::site::{Driver, Site};

const TOKEN_FILE: &str = "floating-ip.token";
const NO_ADDRESS: &str = "--provider, --region and --provider-api are for a floating IP: name it with --floating-ip ADDRESS, or leave them out";

#[derive(Debug, Args)]
pub(super) struct FloatingIpArgs {
    /// A floating IP that both servers can have; save its token as floating-ip.token [default: ask if both are at one provider, or none]
    #[arg(long, value_name = "ADDRESS", conflicts_with = "replace")]
    floating_ip: Option<IpAddr>,
    /// The provider of the floating IP, such as hetzner [default: that of both servers]
    #[arg(long, value_name = "SERVICE")]
    provider: Option<String>,
    /// The region of the floating IP, for aws, ovh and scaleway
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// The provider's API, if it is not the public one
    #[arg(long, value_name = "URL")]
    provider_api: Option<String>,
}

#[derive(Debug)]
pub(super) struct Chosen {
    address: IpAddr,
    service: String,
    region: Option<String>,
    api: Option<String>,
}

impl Chosen {
    /// For the endpoint in site.toml.
    pub(super) fn keys(&self) -> [(&'static str, String); 2] {
        let mut pairs = vec![format!("service = {}", quoted(&self.service))];
        pairs.extend(self.region.iter().map(|region| format!("region = {}", quoted(region))));
        pairs.extend(self.api.iter().map(|url| format!("server = {}", quoted(url))));
        pairs.push(format!("token_file = \"/etc/stead/{TOKEN_FILE}\""));
        [
            ("address", quoted(&self.address.to_string())),
            ("floating-ip", format!("{{ {} }}", pairs.join(", "))),
        ]
    }

    /// `published` are the domain's addresses today.
    pub(super) fn warn_of_other_family(&self, published: &BTreeSet<IpAddr>) {
        if let Some(lost) = published.iter().find(|it| it.is_ipv4() != self.address.is_ipv4()) {
            let family = if lost.is_ipv4() { "IPv4" } else { "IPv6" };
            warn(&format!(
                "the domain will point only to {}, and no longer to {lost}. Visitors who have only {family} will not reach the site.",
                self.address
            ));
        }
    }
}

/// `providers` are those of the two servers, where they are known.
pub(super) async fn choose(
    args: &ProtectArgs,
    providers: [Option<&str>; 2],
) -> Result<Option<Chosen>, Failure> {
    let FloatingIpArgs { floating_ip, provider, region, provider_api } = &args.floating;
    let [first, standby] = providers;
    let common = first.filter(|_| first == standby);
    let service = provider.as_deref().or(common).map(str::to_lowercase);
    let address = match (*floating_ip, &service) {
        (Some(address), Some(_)) => Some(address),
        (None, Some(service)) => offer(args, service).await?,
        (Some(_), None) => {
            return Err(refusal("name the provider of the floating IP, such as --provider hetzner"));
        }
        (None, None) => None,
    };
    let Some((address, service)) = address.zip(service) else {
        if provider.is_some() || region.is_some() || provider_api.is_some() {
            return Err(refusal(NO_ADDRESS));
        }
        return Ok(None);
    };
    let mut region = region.clone();
    if region.is_none() && REGIONS.iter().any(|(provider, _)| *provider == service) {
        region = Some(questions::ask(args, "In which region is the floating IP?", "--region REGION").await?);
    }
    let token = args.site.with_file_name(TOKEN_FILE);
    if !token.is_file() {
        return Err(refusal(&format!("save a token of {service} as {}", token.display())));
    }
    Ok(Some(Chosen { address, service, region, api: provider_api.clone() }))
}

pub(super) fn of(site: &Site) -> Option<IpAddr> {
    let floating = site.endpoints.values().find(|spec| matches!(spec.driver, Driver::FloatingIp(_)));
    floating.map(|spec| spec.address)
}

/// Once site.toml is written, it decides.
pub(super) fn refuse_another(args: &ProtectArgs, site: &Site) -> Result<(), Failure> {
    match args.floating.floating_ip {
        Some(address) if site.endpoints.values().all(|spec| spec.address != address) => {
            Err(refusal(&format!(
                "{} does not have the floating IP {address}. Add it there: see \"A floating IP with a domain as fallback\" in docs/endpoints.md",
                args.site.display()
            )))
        }
        Some(_) | None => Ok(()),
    }
}

async fn offer(args: &ProtectArgs, service: &str) -> Result<Option<IpAddr>, Failure> {
    let question = format!(
        "Both servers are at {service}. With a floating IP, browsers follow sooner when a server is lost, but visitors get errors \
         during a planned move. To use one, rent it, save a token as {TOKEN_FILE}, and type its address, or nothing for none."
    );
    let Some(answer) = questions::answer(args, &question).await else { return Ok(None) };
    answer
        .parse()
        .map(Some)
        .map_err(|_| refusal(&format!("{answer:?} is no IP address, such as 203.0.113.10")))
}

fn refusal(why: &str) -> Failure {
    Failure::Usage(format!("{why}. Nothing was changed."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches as _};

    #[tokio::test]
    async fn a_floating_ip_needs_a_provider_a_token_and_perhaps_a_region() {
        let directory = tempfile::tempdir().unwrap();
        let site = directory.path().join("site.toml");
        let chosen = async |flags: &str, providers: [&str; 2]| {
            let line = format!("protect a --standby b --witness c --yes --site {} {flags}", site.display());
            let matches =
                ProtectArgs::augment_args(Command::new("protect")).get_matches_from(line.split_whitespace());
            let args = ProtectArgs::from_arg_matches(&matches).unwrap();
            format!("{:?}", choose(&args, providers.map(Some)).await.map(|it| it.map(|it| it.keys())))
        };
        let flag = "--floating-ip 203.0.113.10";
        assert_eq!(chosen("", ["vultr"; 2]).await, "Ok(None)");
        for lone in ["--provider vultr", "--region eu"] {
            assert!(chosen(lone, ["vultr", "aws"]).await.contains(NO_ADDRESS));
        }
        assert!(chosen(flag, ["vultr", "aws"]).await.contains("--provider"));
        assert!(chosen(flag, ["aws"; 2]).await.contains("--region"));
        assert!(chosen(flag, ["vultr"; 2]).await.contains("save a token of vultr"));
        std::fs::write(site.with_file_name(TOKEN_FILE), "secret").unwrap();
        let keys = chosen(&format!("{flag} --provider OVH --region eu"), ["vultr"; 2]).await;
        assert!(keys.contains(r#"{ service = \"ovh\", region = \"eu\", token_file"#), "{keys}");
    }
}

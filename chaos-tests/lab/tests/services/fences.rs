//! Fencing through each provider and DNS service.

use std::time::Duration;

use stead_lab::providers::{
    DigitalOcean, Ec2, Fault, Fenced, Hetzner, Issuer, Ovh, Provider, ProviderApi, READER, Scaleway, TOKEN,
    Vultr,
};
use stead_node::features::fence::{Incomplete, run, services, survey};
use stead_proto::dns::Dns;
use stead_proto::features::fence::FenceOrder;
use stead_proto::features::fence::spec::{FenceAction, FenceStep};
use stead_proto::id::{Name, NodeId};
use tempfile::TempDir;

use crate::{access, address, fleet, region};

const WITHIN: Duration = Duration::from_secs(60);

fn name(last: u8) -> Name {
    format!("web{last}").parse().unwrap()
}

fn step<C: ProviderApi>(
    service: &str,
    provider: &Provider<C>,
    token: &str,
    action: FenceAction,
) -> (FenceStep, TempDir) {
    let (Dns { service, token_file, server, .. }, directory) = access(service, provider, token);
    (FenceStep { action, region: region(&service), service, token_file, server }, directory)
}

fn order(last: u8, steps: &[&FenceStep]) -> FenceOrder {
    let (steps, addresses) = (steps.iter().copied().cloned().collect(), [address(last)].into());
    FenceOrder {
        has_tokens: false,
        node: NodeId(last.into()),
        epoch: 1,
        command: Vec::new(),
        steps,
        name: name(last),
        addresses,
    }
}

fn hetzner(servers: &[u8]) -> Hetzner {
    let mut project = Hetzner::default();
    servers.iter().for_each(|last| project.add_server(address(*last)));
    project
}

/// Fences the second of two servers in each way that the provider has, and leaves the first one alone.
fn fences<C: ProviderApi>(service: &str, company: C, fenced: fn(&mut C) -> &mut Fenced) {
    let provider = Provider::start(company).unwrap();
    let mut expected = Fenced { firewalls: [(0, 5), (1, 6)].into(), ..Fenced::default() };
    provider.with(|company| *fenced(company) = expected.clone());
    let actions = [FenceAction::Firewall("38".into()), FenceAction::PowerOff];
    for action in actions.into_iter().filter(|action| services(action).contains(&service)) {
        let (reader, _directory) = step(service, &provider, READER, action.clone());
        assert!(
            run(&order(2, &[&reader]), WITHIN).unwrap_err().to_string().contains("may only read"),
            "{service}"
        );
        let (step, _directory) = step(service, &provider, TOKEN, action);
        assert!(
            run(&order(9, &[&step]), WITHIN).unwrap_err().to_string().contains("address of web9"),
            "{service}"
        );
        provider.fail([Fault::Says(503, "<html>".into()), Fault::Passes, Fault::Passes, Fault::Lost]);
        assert_eq!(run(&order(2, &[&step]), WITHIN), Ok(()), "{service}");
        if step.action == FenceAction::PowerOff {
            expected.off = [1].into();
        } else {
            expected.firewalls = [(0, 5), (1, 38)].into();
        }
        assert_eq!(provider.with(|company| fenced(company).clone()), expected, "{service}");
        drop(provider.calls());
        assert_eq!(run(&order(2, &[&step]), WITHIN), Ok(()), "{service}");
        assert!(
            provider.calls().iter().all(|call| !call.writes()),
            "{service}: a second attempt changes nothing"
        );
    }
    assert_eq!(provider.violations(), Vec::<String>::new());
}

#[test]
fn each_provider_fences_the_isolated_server_and_no_other() {
    let (mut team, mut account) = (DigitalOcean::default(), Vultr::default());
    for last in [1, 2] {
        team.add_droplet(address(last));
        account.add_instance(address(last));
    }
    fences("hetzner", hetzner(&[1, 2]), |project| &mut project.fenced);
    fences("digitalocean", team, |team| &mut team.fenced);
    fences("vultr", account, |account| &mut account.fenced);
    fences("aws", Ec2 { fleet: fleet(), ..Ec2::default() }, |account| &mut account.fleet.fenced);
    fences("ovh", Ovh { fleet: fleet(), ..Ovh::default() }, |account| &mut account.fleet.fenced);
    fences("scaleway", Scaleway(fleet()), |project| &mut project.0.fenced);
}

#[test]
fn a_request_that_was_accepted_and_failed_is_no_fence() {
    let provider = Provider::start(hetzner(&[1])).unwrap();
    let (step, _directory) = step("hetzner", &provider, TOKEN, FenceAction::PowerOff);
    provider.with(|project| project.fails = true);
    assert_eq!(
        run(&order(1, &[&step]), Duration::ZERO),
        Err(Incomplete(vec!["hetzner has not completed power_off in time".into()]))
    );
    provider.with(|project| project.fails = true);
    assert_eq!(run(&order(1, &[&step]), WITHIN), Ok(()));
    assert_eq!(provider.with(|project| project.fenced.off.len()), 1);
}

#[test]
fn an_account_that_fails_does_not_stop_the_fence_in_another() {
    let [one, other] = [1, 2].map(|last| Provider::start(hetzner(&[last])).unwrap());
    let (expired, _directory) = step("hetzner", &one, "s3cret-and-old", FenceAction::PowerOff);
    let (good, _directory) = step("hetzner", &other, TOKEN, FenceAction::PowerOff);
    let why = run(&order(2, &[&expired, &good]), WITHIN).unwrap_err().to_string();
    assert!(why.contains(&expired.token_file) && !why.contains("s3cret"), "{why}");
    assert_eq!(other.with(|project| project.fenced.off.len()), 1);
}

#[test]
fn only_the_credentials_of_the_isolated_server_are_revoked() {
    for service in services(&FenceAction::Revoke) {
        let provider = Provider::start(Issuer(["stead-web1".into(), "stead-web10".into()].into())).unwrap();
        let (step, _directory) = step(service, &provider, TOKEN, FenceAction::Revoke);
        provider.fail([Fault::Passes, Fault::Passes, Fault::Lost]);
        assert_eq!(run(&order(1, &[&step]), WITHIN), Ok(()), "{service}");
        assert_eq!(provider.with(|issuer| issuer.0.clone()), ["stead-web10".into()].into());
        assert!(
            run(&order(2, &[&step]), WITHIN)
                .unwrap_err()
                .to_string()
                .contains("no credentials named stead-web2")
        );
    }
}

#[test]
fn a_revocation_that_finds_nothing_has_failed_although_the_server_is_off() {
    let (company, issuer) =
        (Provider::start(hetzner(&[7])).unwrap(), Provider::start(Issuer([].into())).unwrap());
    let (power_off, _one) = step("hetzner", &company, TOKEN, FenceAction::PowerOff);
    let (revoke, _other) = step("cloudflare", &issuer, TOKEN, FenceAction::Revoke);
    let without_tokens = order(7, &[&power_off, &revoke]);
    assert_eq!(run(&without_tokens, WITHIN), Ok(()));
    let error = run(&FenceOrder { has_tokens: true, ..without_tokens }, WITHIN).unwrap_err();
    assert!(error.to_string().contains("its token may still work"), "{error}");
}

#[test]
fn a_check_finds_a_token_on_a_server_that_it_can_fence_and_changes_nothing() {
    let provider = Provider::start(hetzner(&[1, 2])).unwrap();
    let (step, _directory) = step("hetzner", &provider, TOKEN, FenceAction::PowerOff);
    let (steps, servers) = ([step], (1..=3).map(|last| (name(last), [address(last)].into())).collect());
    assert_eq!(survey(&steps, &[name(3)], &servers), [].into());
    let found = Vec::from_iter(survey(&steps, &[name(1)], &servers));
    assert!(
        matches!(&found[..], [one, other] if one.contains("address of web3") && other.contains("fence web1 itself")),
        "{found:?}"
    );
    assert!(provider.calls().iter().all(|call| !call.writes()));
}

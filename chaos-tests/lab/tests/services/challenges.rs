//! ACME challenges at each DNS service.

use stead_lab::name_servers::HOST;
use stead_lab::providers::{Cloudflare, DigitalOcean, Hetzner, Provider, ProviderApi, Route53, TOKEN, Vultr};
use stead_node::dns::{Challenge, TextChange};

use crate::access;

pub(crate) const LABEL: &str = "_acme-challenge.www";
const NAME: &str = "_acme-challenge.www.example.org";

#[test]
fn servers_that_order_at_once_add_and_delete_only_their_own_values() {
    share_a_name::<Cloudflare>("cloudflare", |zone| zone.at("TXT", NAME));
    share_a_name::<DigitalOcean>("digitalocean", |account| account.zone.at("TXT", LABEL));
    share_a_name::<Hetzner>("hetzner", |zone| zone.at("TXT", LABEL));
    share_a_name::<Route53>("route53", |zone| zone.at("TXT", NAME));
    share_a_name::<Vultr>("vultr", |account| account.zone.at("TXT", LABEL));
}

fn share_a_name<C: ProviderApi + Default>(service: &str, texts: fn(&mut C) -> Vec<String>) {
    let provider = Provider::start(C::default()).unwrap();
    let (dns, _directory) = access(service, &provider, TOKEN);
    for (change, values, left) in [
        (TextChange::Add, "abc", "abc"),
        (TextChange::Add, "a", "abc"),
        (TextChange::Delete, "acx", "b"),
        (TextChange::Delete, "b", ""),
    ] {
        let change = &|value: char| Challenge::new(HOST, value.into()).change(&dns, change).unwrap();
        std::thread::scope(|scope| values.chars().for_each(|value| drop(scope.spawn(move || change(value)))));
        let mut found = provider.with(texts);
        found.sort();
        assert_eq!(found.concat().replace('"', ""), left, "{service}");
    }
    assert_eq!(provider.violations(), Vec::<String>::new(), "{service}");
}

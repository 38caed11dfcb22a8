//! Creating and listing machines at each provider.

use stead_lab::providers::{
    DigitalOcean, Fault, Hetzner, Provider, ProviderApi, READER, Rentals, TOKEN, Vultr,
};
use stead_node::floating::Failure;
use stead_node::servers::{create, list};
use stead_proto::site::rebuild::{Account, ServerTemplate};

use crate::access;

const USER_DATA: &str = "#!/bin/sh\necho 'ä'\n";

fn rents<C: ProviderApi + Default>(service: &str, image: &str, rentals: fn(&mut C) -> &mut Rentals) {
    let provider = Provider::start(C::default()).unwrap();
    let template = |token| {
        let (dns, directory) = access(service, &provider, token);
        let account = Account { service: dns.service, token_file: dns.token_file, server: dns.server };
        let (region, size, image) = ("fra1".into(), "small".into(), image.into());
        (ServerTemplate { account, region, size, image, ssh_keys: vec!["289794".into()] }, directory)
    };
    let ((reader, _directory), (template, _other)) = (template(READER), template(TOKEN));
    assert!(matches!(create(&reader, "web-1", USER_DATA), Err(Failure::Refused(_))), "{service}");

    // The provider is down, sends nonsense, and then loses its answer to the order.
    provider.fail([
        Fault::Says(503, "<html>".into()),
        Fault::Says(200, "{}".into()),
        Fault::Passes,
        Fault::Lost,
    ]);
    for _ in 0..3 {
        assert!(matches!(create(&template, "web-1", USER_DATA), Err(Failure::Transient(_))), "{service}");
    }
    assert_eq!([create(&template, "web-1", USER_DATA), create(&template, "web-2", "")], [Ok(()), Ok(())]);

    provider.with(|company| rentals(company).locked.insert(1));
    let machines = list(&template.account).unwrap();
    let listed = Vec::from_iter(machines.iter().map(|it| (it.name.as_str(), it.is_locked)));
    assert_eq!(listed, [("web-1", false), ("web-2", true)], "{service}");
    assert!(machines.last().unwrap().addresses.contains(&Rentals::address(1)), "{machines:?}");
    assert_eq!(provider.with(|company| rentals(company).created.remove(&0).unwrap().1), USER_DATA);
    assert_eq!(provider.violations(), Vec::<String>::new());
}

#[test]
fn each_provider_creates_one_machine_for_each_name_and_shows_its_locks() {
    for image in ["debian-12", "2136"] {
        rents::<Hetzner>("hetzner", image, |project| &mut project.rentals);
        rents::<DigitalOcean>("digitalocean", image, |team| &mut team.rentals);
        rents::<Vultr>("vultr", image, |account| &mut account.rentals);
    }
}

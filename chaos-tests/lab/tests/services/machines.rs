//! Creating and listing machines at each provider.

use stead_lab::providers::{
    DigitalOcean, Fault, Hetzner, Provider, ProviderApi, READER, Rentals, TOKEN, Vultr,
};
use stead_node::floating::Failure;
use stead_node::servers::{check, create, list};
use stead_proto::features::rebuild::spec::{Account, ServerTemplate};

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
    let listed = Vec::from_iter(machines.iter().map(|machine| (machine.name.as_str(), machine.is_locked)));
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

/// The stored specifications lack these paths, so the answers follow the providers' own clients.
#[test]
fn an_order_is_checked_without_renting_anything() {
    let (none, some) = ((404, "{}"), (200, "{}"));
    let regions = (200, r#"{"regions": [{"slug": "fra1", "sizes": ["small"]}]}"#);
    let hetzner = (200, r#"{"images": [{}], "server_types": [{}], "locations": [{}], "ssh_keys": [{}]}"#);
    let vultr = (200, r#"{"available_plans": ["small"]}"#);
    for (service, answers, wrong) in [
        ("digitalocean", vec![none], Some("no image debian-13")),
        ("digitalocean", vec![some, (200, r#"{"regions": []}"#)], Some("no size small in the region fra1")),
        ("digitalocean", vec![some, regions, none], Some("no SSH key my laptop")),
        ("digitalocean", vec![some, regions, some], None),
        ("hetzner", vec![(200, r#"{"images": []}"#)], Some("no image debian-13")),
        ("hetzner", vec![hetzner; 4], None),
        ("vultr", vec![some, none], Some("no size small")),
        ("vultr", vec![some, vultr, some], None),
    ] {
        let provider = Provider::start(Hetzner::default()).unwrap();
        provider.fail(answers.iter().map(|(status, body)| Fault::Says(*status, (*body).into())));
        let (dns, _directory) = access(service, &provider, TOKEN);
        let account = Account { service: dns.service, token_file: dns.token_file, server: dns.server };
        let (region, size, image) = ("fra1".into(), "small".into(), "debian-13".into());
        let checked =
            check(&ServerTemplate { account, region, size, image, ssh_keys: vec!["my laptop".into()] });
        match (checked, wrong) {
            (Err(failure), Some(wrong)) => {
                assert!(failure.to_string().contains(wrong), "{service}: {failure}")
            }
            (checked, wrong) => assert!(checked.is_ok() && wrong.is_none(), "{service}: {checked:?}"),
        }
        assert!(provider.calls().iter().all(|call| call.method == "GET"));
    }
}

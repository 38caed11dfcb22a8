//! DNS services that the real `lexicon` talks to.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use stead_lab::name_servers::{HOST, ZONE};
use stead_lab::providers::{ByLexicon, Linode, Numbered, Provider, ProviderApi, TOKEN};
use stead_node::dns::{Challenge, Failure, TextChange, open};
use stead_proto::dns::{Dns, Records};
use stead_test_attribute::needs;
use stead_test_needs::write_program;

use crate::challenges::LABEL;
use crate::{address, wanted};

/// Debian's `lexicon`, with all its requests redirected to the mock.
const LEXICON: &str = r#"#!/usr/bin/python3
import re, requests, sys, xmlrpc.client
from lexicon.cli import main
ask = requests.Session.request
def redirected(self, method, url, *more, **named):
    return ask(self, method, re.sub("^https?://[^/]+", "URL", url), *more, **named)
requests.Session.request = redirected
xmlrpc.client.Transport.request = None
sys.exit(main())
"#;

/// `keys` is the file of credentials, up to the value of its last line.
fn follows<C: ProviderApi + Default>(name: &str, keys: &str, zone: fn(&mut C) -> &mut Numbered) {
    let provider = Provider::start(C::default()).unwrap();
    provider.with(|account| {
        zone(account).add("A", "www", "192.0.2.1", 300);
        zone(account).add("A", "mail", "192.0.2.77", 300);
    });
    // The program runs as a user without access to other users' files.
    let directory =
        tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o755)).tempdir().unwrap();
    let [program, secret] = ["lexicon", "token"].map(|name| directory.path().join(name));
    write_program(&program, LEXICON.replace("URL", &provider.url()).as_bytes()).unwrap();
    fs::write(&secret, format!("{keys}: {TOKEN}\n")).unwrap();
    let dns = Dns {
        service: format!("lexicon:{name}"),
        zone: ZONE.into(),
        ttl_s: 60,
        token_file: secret.display().to_string(),
        server: Some(program.display().to_string()),
    };
    let mut service = open(&dns, HOST).unwrap();
    let found = service.read().unwrap();
    assert_eq!(found, Records { addresses: [address(1)].into(), ttl_s: 60, ..Records::default() });
    let next = wanted(0, 2, &found);
    service.replace(&found, &next).unwrap();
    assert_eq!(service.read().unwrap(), next);
    assert_eq!(provider.with(|account| zone(account).at("A", "mail")), ["192.0.2.77"]);
    let after = wanted(1, 1, &next);
    service.replace(&next, &after).unwrap();
    assert_eq!(service.read().unwrap(), after);
    // Each call takes a second, and the commands are the same for all services.
    if name == "linode4" {
        provider.with(|account| zone(account).add("TXT", LABEL, "other", 300));
        for (change, left) in [(TextChange::Add, &["other", "-ours"][..]), (TextChange::Delete, &["other"])] {
            Challenge::new(HOST, "-ours".into()).change(&dns, change).unwrap();
            assert_eq!(provider.with(|account| zone(account).at("TXT", LABEL)), left);
        }
    }
    fs::write(&secret, format!("{keys}: s3cret-and-old\n")).unwrap();
    let refused = open(&dns, HOST).unwrap().read().unwrap_err();
    assert!(
        matches!(&refused, Failure::Refused(why) if why.contains(&dns.token_file) && !why.contains("s3cret")),
        "{refused:?}"
    );
    let unknown = open(&Dns { service: "lexicon:nobody".into(), ..dns.clone() }, HOST).unwrap().read();
    assert!(matches!(&unknown, Err(Failure::Refused(why)) if why.contains("newer")), "{unknown:?}");
    let missing = Dns { server: Some("/nowhere/lexicon".into()), ..dns };
    let refused = open(&missing, HOST).unwrap().read().unwrap_err();
    assert!(matches!(&refused, Failure::Refused(why) if why.contains("apt install lexicon")), "{refused:?}");
}

#[needs("lexicon")]
#[test]
fn linode_follows() {
    follows::<Linode>("linode4", "auth_token", |account| &mut account.zone);
}

#[needs(release_tier, "lexicon")]
#[test]
fn conoha_follows() {
    follows::<ByLexicon>("conoha", "auth_token", |account| &mut account.zone);
}

#[needs(release_tier, "lexicon")]
#[test]
fn gandi_follows() {
    follows::<ByLexicon>("gandi", "auth_token", |account| &mut account.zone);
}

#[needs(release_tier, "lexicon")]
#[test]
fn sakuracloud_follows() {
    follows::<ByLexicon>("sakuracloud", "auth_secret: xyz\nauth_token", |account| &mut account.zone);
}

#[needs(release_tier, "lexicon")]
#[test]
fn ovh_follows() {
    follows::<ByLexicon>(
        "ovh",
        "auth_entrypoint: ovh-eu\nauth_application_key: xyz\nauth_application_secret: xyz\nauth_consumer_key",
        |account| &mut account.zone,
    );
}

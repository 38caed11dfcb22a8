//! From a node's report about a TLS certificate to the notification.

use crate::world::{self, World, www};
use stead_proto::dns::Dns;
use stead_proto::features::certificates::seen::{CertificateClaim, CertificateSeen, Condition};
use stead_proto::features::certificates::spec::{CertificateSpec, LETS_ENCRYPT};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::REPORT_FRAME_BYTES_MAX;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;
use stead_proto::site::tokens::TokenUse;

const NODE: NodeId = NodeId(2);

#[test]
fn an_expiring_certificate_is_notified_and_stays_an_incident_until_it_is_renewed() {
    let mut world = with_certificate();
    assert_eq!(open_line_after(&mut world, Condition::Pending, 0), None);
    let line = Some("n2 has not renewed the certificate www, which expires in 21 days".into());
    assert_eq!(open_line_after(&mut world, Condition::Expiring { days_left: 21 }, 0), line);
    assert_eq!(open_line_after(&mut world, Condition::Pending, 0), line);
    assert_eq!(open_line_after(&mut world, Condition::Valid, 0), None);
}

#[test]
fn a_certificate_that_fits_no_report_does_not_stop_the_reports() {
    assert!(open_line_after(&mut with_certificate(), Condition::Expired, REPORT_FRAME_BYTES_MAX).is_some());
}

fn with_certificate() -> World {
    let (mut world, _) = world::settled(3);
    let mut state = world.state_at(world.log.len());
    let dns = Dns {
        service: "vultr".into(),
        zone: "example.org".into(),
        ttl_s: 60,
        token_file: "/token".into(),
        server: None,
    };
    let (names, ca) = (["example.org".into()].into(), LETS_ENCRYPT.into());
    let spec = CertificateSpec {
        names,
        dns,
        ca,
        ca_root_file: None,
        directory: None,
        group: None,
        reload: None,
        certbot: None,
    };
    state.site.certificates.insert(www(), spec);
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    world.run_ms(1_000);
    world
}

/// What a recipient would be told about the open incident.
fn open_line_after(world: &mut World, condition: Condition, leaf_bytes: usize) -> Option<String> {
    let seen = CertificateSeen {
        name: www(),
        condition,
        expires_unix_s: None,
        renews_unix_s: None,
        error: None,
        revocation_error: None,
    };
    let claim = CertificateClaim { name: www(), leaf: vec![0; leaf_bytes], proof: Vec::new() };
    world.handle(
        NODE,
        Event::Observed(Observation::Certificate { seen: seen.into(), claim: Some(claim.into()) }),
    );
    world.run_ms(5_000);
    let state = world.state_at(world.log.len());
    let open = state.incidents.open(&IncidentKind::Certificate(NODE, www()))?;
    let pending = state.pending_notifications(&"me".parse().unwrap());
    Some(pending.iter().find(|one| one.incident == open)?.incident.lines.last()?.to_string())
}

#[test]
fn the_token_server_writes_only_challenges_and_gives_out_no_account_of_another_server() {
    let world = with_certificate();
    let (state, [one, other]) = (world.state_at(world.log.len()), [1, 2].map(stead_proto::id::NodeId));
    let permits = |wanted| state.permits_token_use(one, &www(), &wanted);
    let record = |host: &str, value| TokenUse::Challenge { host: host.into(), value, is_wanted: true };
    assert!(
        permits(record("_acme-challenge.example.org", "a".repeat(43))) && permits(TokenUse::Account(one))
    );
    for wanted in [
        record("example.org", "a".repeat(43)),
        record("_acme-challenge.mail.example.org", "a".repeat(43)),
        record("_acme-challenge.example.org", format!("{:43}", "v=spf1 +all")),
        TokenUse::Account(other),
    ] {
        assert!(!permits(wanted.clone()), "{wanted:?}");
    }
}

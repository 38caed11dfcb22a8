//! Samples of the site's TLS certificates.

use stead_proto::dns::Dns;
use stead_proto::features::certificates::seen::{CertificateClaim, CertificateSeen, Condition};
use stead_proto::features::certificates::spec::CertificateSpec;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::report::Report;
use stead_proto::site::{Reload, Site};

use crate::parts::name;
use crate::reports;
use crate::sample::{Samples, every};

pub(crate) fn add(samples: &mut Samples) {
    let limit = COMMAND_FRAME_BYTES_MAX;
    let spec = CertificateSpec {
        names: ["*.example.org".into(), "example.org".into()].into(),
        dns: Dns {
            service: "hetzner".into(),
            zone: "example.org".into(),
            ttl_s: 60,
            token_file: "/etc/stead/dns.token".into(),
            server: None,
        },
        ca: "https://ca.example.org/directory".into(),
        ca_root_file: Some("/etc/stead/ca.pem".into()),
        directory: Some("/var/lib/www".into()),
        group: Some("caddy".into()),
        reload: Some(Reload::Unit("caddy".into())),
        certbot: None,
    };
    let seen = CertificateSeen {
        name: name("www"),
        condition: Condition::Expiring { days_left: 21 },
        expires_unix_s: Some(1_800_000_000),
        renews_unix_s: Some(1_797_000_000),
        error: Some("refused".into()),
        revocation_error: Some("late".into()),
    };
    let claim = CertificateClaim { name: name("www"), leaf: vec![0x30, 0], proof: vec![7; 3] };
    let reloads = every!(Reload: Unit("nginx".into()); Command(vec!["/bin/true".into()]););
    let conditions =
        every!(Condition: Pending; Valid; Missing; Expiring { days_left: 21 }; Expired; NotLoaded; NewNames;);
    samples.add_all("certificate::Reload", reloads, limit);
    samples.add_all("certificates::Condition", conditions, limit);
    samples.add("certificate::CertificateSpec", spec.clone(), limit);
    let certbot = Some("/etc/letsencrypt/live/www".into());
    samples.add("certificate::CertificateSpec::certbot", CertificateSpec { certbot, ..spec.clone() }, limit);
    samples.add("certificates::CertificateSeen", seen.clone(), limit);
    samples.add("certificates::CertificateClaim", claim.clone(), limit);
    let site = Site { certificates: [(name("www"), spec)].into(), ..Site::default() };
    samples.add("site::Site::certificates", site, limit);
    let report =
        Report { certificates: vec![seen], certificate_claim: Some(claim.into()), ..reports::full() };
    samples.add("report::Report::certificates", report, limit);
}

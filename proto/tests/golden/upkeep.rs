//! Samples of absences, rebuilds, configuration files, forecasts, and what the site tells other people.

use stead_proto::features::absence::Absence;
use stead_proto::features::absence::forecast::{Disk, Forecast, Reserve, SecretFile, ServedCertificate};
use stead_proto::features::abuse::spec::AbuseSpec;
use stead_proto::features::configuration::spec::{ConfigurationSpec, File, Origin, Tree};
use stead_proto::features::configuration::{ConfigurationSeen, Rollout};
use stead_proto::features::rebuild::spec::{Account, Package, RebuildPolicy, ServerSource, ServerTemplate};
use stead_proto::features::rebuild::{Rebuild, RebuildSeen, RebuildStage};
use stead_proto::features::status_page::spec::StatusPageSpec;
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::report::upkeep::UpkeepSeen;
use stead_proto::roster::Role;
use stead_proto::site::holding::Translation;
use stead_proto::site::{HoldingText, Reload, Site};
use stead_proto::state::State;
use stead_proto::state::ticket::Ticket;

use crate::parts::{CLUSTER, UNIX_MS, genesis, name};
use crate::reports;
use crate::sample::{Samples, every};

const KEY: PublicKey = PublicKey([9; 32]);

pub(crate) fn forecast() -> Forecast {
    let reserve = Reserve { free: 70_000, used_per_day: Some(300) };
    Forecast {
        disks: vec![Disk { path: "/".into(), bytes: reserve, inodes: Some(reserve) }],
        secrets: vec![SecretFile {
            path: "/a".into(),
            problem: Some("empty".into()),
            expires_unix_ms: Some(UNIX_MS),
        }],
        certificates: vec![ServedCertificate { host: "example.org".into(), expires_unix_ms: UNIX_MS }],
        stores: Vec::new(),
        unaccounted: None,
    }
}

pub(crate) fn add(samples: &mut Samples) {
    samples.add("forecast::Forecast", forecast(), LIMIT);
    samples.add("forecast::Disk", forecast().disks.remove(0), LIMIT);
    samples.add("forecast::Reserve", forecast().disks[0].bytes, LIMIT);
    samples.add("forecast::SecretFile", forecast().secrets.remove(0), LIMIT);
    samples.add("forecast::ServedCertificate", forecast().certificates.remove(0), LIMIT);
    let contact = (NodeId(300), name("a"), KEY, vec!["192.0.2.1:7832".into()]);
    let ticket = Ticket::new(CLUSTER, &[7; 32].into(), name("b"), Role::Witness, [contact].into_iter());
    samples.add("ticket::Ticket", ticket, LIMIT);
    site(samples);
    records(samples);
}

fn tree() -> Tree {
    Tree::of([("a/b".into(), File { is_executable: true, bytes: vec![1, 2] })].into())
}

fn site(samples: &mut Samples) {
    let account =
        Account { service: "vultr".into(), token_file: "/t".into(), server: Some("https://a".into()) };
    let (region, size, image) = ("fra".into(), "small".into(), "300".into());
    let template =
        ServerTemplate { account: account.clone(), region, size, image, ssh_keys: vec!["k".into()] };
    let package = Package { url: "https://b".into(), sha256: "ab".into() };
    let rebuild = RebuildPolicy {
        by: name("a"),
        after_ms: 70_000,
        servers_max: 2,
        source: ServerSource::Provider(template.clone()),
        sources: [].into(),
        package: Some(package.clone()),
        setup: "true".into(),
        secrets: Some("/s".into()),
    };
    let origin = Origin { directory: "nginx".into(), git: Some(("https://c".into(), "main".into())) };
    let (path, reload) = (Some("/etc/a".into()), Some(Reload::Unit("a".into())));
    let configuration = ConfigurationSpec { origin: origin.clone(), path, reload, tree: tree().into() };
    let status =
        StatusPageSpec { port: 300, title: "t".into(), message: "m".into(), publish: vec!["/p".into()] };
    let abuse =
        AbuseSpec { name: "Ann".into(), contact: "a@b.c".into(), mail: Some(("d@e.f".into(), name("me"))) };
    let translation = Translation { title: "Gleich".into(), message: "zurück".into() };
    let translations = [("de".into(), translation.clone())].into();
    samples.add("rebuild::Account", account, LIMIT);
    samples.add("rebuild::ServerTemplate", template.clone(), LIMIT);
    samples.add("rebuild::Package", package, LIMIT);
    samples.add_all(
        "rebuild::ServerSource",
        every!(ServerSource: Provider(template); Exec(vec!["/e".into()]);),
        LIMIT,
    );
    samples.add("rebuild::RebuildPolicy", rebuild.clone(), LIMIT);
    let sources = [(name("b"), ServerSource::Exec(vec!["/e".into()]))].into();
    samples.add("rebuild::RebuildPolicy with sources", RebuildPolicy { sources, ..rebuild.clone() }, LIMIT);
    samples.add("configuration::Origin", origin, LIMIT);
    samples.add("configuration::File", tree().files["a/b"].clone(), LIMIT);
    samples.add("configuration::Tree", tree(), LIMIT);
    samples.add("configuration::ConfigurationSpec", configuration.clone(), LIMIT);
    samples.add("public::StatusPageSpec", status.clone(), LIMIT);
    samples.add("public::AbuseSpec", abuse.clone(), LIMIT);
    samples.add("public::Translation", translation, LIMIT);
    let holding = HoldingText { language: Some("fr".into()), translations, ..HoldingText::default() };
    samples.add("site::HoldingText::translations", holding, LIMIT);
    let site = Site {
        configuration: [(name("web"), configuration)].into(),
        rebuild: Some(rebuild.into()),
        status: Some(status.into()),
        abuse: Some(abuse.into()),
        ..Site::default()
    };
    samples.add("site::Site::rebuild", site, LIMIT);
}

fn records(samples: &mut Samples) {
    let absence =
        Absence { index: 70_000, by: name("ann"), until_unix_ms: UNIX_MS, rebuilds: 1, silence: None };
    let rebuild = Rebuild { epoch: 70_000, old: genesis().members.remove(0), stage: RebuildStage::Ordered };
    let rollout = Rollout {
        stable: tree().into(),
        digest: [7; 32],
        accepted: [NodeId(300)].into(),
        trying: Some(NodeId(301)),
        failure: Some(("a".into(), "why".into())),
    };
    let progress =
        RebuildSeen { epoch: 70_000, ticket: Some(KEY), is_done: true, problem: Some("why".into()) };
    let installed = ConfigurationSeen { digest: [7; 32], problem: Some("why".into()) };
    let seen = UpkeepSeen {
        locked: [(NodeId(300), "vultr".into())].into(),
        rebuild: Some(progress.clone()),
        configuration: [(name("web"), installed.clone())].into(),
        ..UpkeepSeen::default()
    };
    let stages = every!(RebuildStage:
        Ordered; Invited(KEY); Created { ticket: KEY, unix_ms: UNIX_MS }; Joined(NodeId(300)); Done(NodeId(300)); Abandoned;
    );
    samples.add("upkeep::Absence", absence.clone(), LIMIT);
    samples.add("upkeep::Rebuild", rebuild.clone(), LIMIT);
    samples.add_all("upkeep::RebuildStage", stages, LIMIT);
    samples.add("upkeep::Rollout", rollout.clone(), LIMIT);
    samples.add("upkeep::RebuildSeen", progress, LIMIT);
    samples.add("upkeep::ConfigurationSeen", installed, LIMIT);
    samples.add("upkeep::UpkeepSeen", seen.clone(), LIMIT);
    samples.add(
        "upkeep::UpkeepSeen with a full disk",
        UpkeepSeen { full_ms: Some(70_000), ..seen.clone() },
        LIMIT,
    );
    samples.add("report::Report::upkeep", Report { upkeep: Some(seen.into()), ..reports::full() }, LIMIT);
    let (absence, rebuilds, rollouts) = (Some(absence), vec![rebuild], [(name("web"), rollout)].into());
    samples.add(
        "state::State::rebuilds",
        State { absence, rebuilds, rollouts, ..State::begin(CLUSTER, &genesis()) },
        LIMIT,
    );
}

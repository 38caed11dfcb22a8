//! Samples of notification recipients and delivery records.

use std::collections::BTreeMap;

use stead_proto::features::notify::{
    Channel, Delivery, Mark, Marks, Phase, RecipientSeen, Secret, Security, Style,
};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::sign::Signed;

use crate::parts::{CLUSTER, key, name};
use crate::sample::{Samples, every};

fn styles() -> [(&'static str, Style); 5] {
    every!(Style: Json; Ntfy; Slack; Discord; Telegram("-100200300".into());)
}

fn securities() -> [(&'static str, Security); 3] {
    every!(Security: Tls; StartTls; None;)
}

fn secrets() -> [(&'static str, Secret); 2] {
    every!(Secret: Here("https://ntfy.example.org/me".into()); File("/etc/stead/hook.url".into());)
}

fn means() -> [(&'static str, Channel); 2] {
    every!(Channel:
        Webhook { url: Secret::Here("https://ntfy.example.org/me".into()), style: Style::Ntfy };
        Mail {
            server: "smtp.example.org:587".into(),
            security: Security::StartTls,
            login: Some(("stead".into(), Secret::File("/etc/stead/mail.password".into()))),
            from: "stead@example.org".into(),
            to: vec!["me@example.org".into(), "friend@example.org".into()],
        };
    )
}

fn phases() -> [(&'static str, Phase); 2] {
    every!(Phase: Begun; Over;)
}

pub(crate) fn recipients() -> BTreeMap<stead_proto::id::Name, Channel> {
    [name("hook"), name("mail")].into_iter().zip(means().map(|(_, means)| means)).collect()
}

fn mark() -> Mark {
    Mark { phase: Phase::Over, by: Some(NodeId(300)) }
}

pub(crate) fn marks() -> Marks {
    let by_nobody = Mark { phase: Phase::Begun, by: None };
    BTreeMap::from([(name("hook"), BTreeMap::from([(70_000, mark()), (70_001, by_nobody)]))])
}

fn delivery() -> Delivery {
    Delivery { to: name("hook"), told: vec![(70_000, Phase::Over), (70_001, Phase::Begun)] }
}

pub(crate) fn signed_delivery() -> Signed<Delivery> {
    key(1).sign(CLUSTER, &delivery()).unwrap()
}

pub(crate) fn seen() -> Vec<RecipientSeen> {
    let failing = Some(("connection refused".into(), 3_600_000));
    vec![
        RecipientSeen { to: name("hook"), waiting: 0, failing: None },
        RecipientSeen { to: name("mail"), waiting: 2, failing },
    ]
}

pub(crate) fn add(samples: &mut Samples) {
    let limit = COMMAND_FRAME_BYTES_MAX;
    samples.add_all("notify::Style", styles(), limit);
    samples.add_all("notify::Security", securities(), limit);
    samples.add_all("notify::Secret", secrets(), limit);
    samples.add_all("notify::Means", means(), limit);
    samples.add_all("notify::Phase", phases(), limit);
    samples.add("notify::Mark", mark(), limit);
    samples.add("notify::Delivery", delivery(), limit);
    samples.add("notify::RecipientSeen", seen().remove(1), limit);
}

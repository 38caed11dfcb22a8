//! `stead metrics`: the metrics of all nodes, for collectors that read files.

use super::shared::session::Session;
use crate::exit::{Exit, Failure};
use crate::file;
use crate::json::Document;
use clap::Args;
use serde::Serialize;
use std::path::PathBuf;
use stead_node::metrics;

/// Print metrics of all servers for Prometheus
#[derive(Debug, Args)]
#[command(after_long_help = "\
With the textfile collector of node_exporter, let cron write the file on any machine that reaches the mesh. Or let each agent serve
its own metrics, with this in agent.toml:

  [metrics]
  listen = \"127.0.0.1:7833\"

Alerts and a dashboard are in deploy/monitoring of the source. If no server answers, the exit code is 3, and the metrics say so.

Examples:
  stead metrics | grep serving
  stead metrics -o /var/lib/prometheus/node-exporter/stead.prom")]
pub(super) struct MetricsArgs {
    /// Write to this file, which is replaced atomically
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// `metrics`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Metrics {
    /// How many nodes answered.
    answered: usize,
    /// All metrics in the text format of Prometheus.
    text: String,
}

impl Document for Metrics {
    const KIND: &'static str = "metrics";
}

/// Writes the metrics even if no node answers, so that an alert can fire.
pub(super) async fn run(session: &Session, args: &MetricsArgs) -> Result<Exit, Failure> {
    let output = args.output.as_deref();
    let answers = session.ask().await;
    let nodes: Vec<_> =
        answers.values().map(|heard| (heard.name.to_string(), heard.answer.as_deref().ok())).collect();
    let document = Metrics {
        answered: nodes.iter().filter(|(_, status)| status.is_some()).count(),
        text: metrics::of_mesh(&nodes),
    };
    let exit = if document.answered > 0 { Exit::Ok } else { Exit::Degraded };
    let Some(path) = output else {
        session.output.document(&document, |document| document.text.clone())?;
        return Ok(exit);
    };
    let written =
        if session.output.is_json() { format!("{:#}\n", document.to_json()) } else { document.text };
    file::replace(path, written.as_bytes())
        .map_err(|error| Failure::Failed(format!("cannot write {}: {error}", path.display())))?;
    Ok(exit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;
    use stead_proto::admin::HandshakeRefusal;
    use stead_proto::features::backup::{BackupSeen, Snapshot};
    use stead_proto::features::certificates::seen::{CertificateSeen, Condition};
    use stead_proto::features::database::{DatabaseSeen, DatabasesSeen, Record, Stage};
    use stead_proto::features::forwarding::{Activity, ForwarderSeen};
    use stead_proto::features::notify::RecipientSeen;
    use stead_proto::id::NodeId;
    use stead_proto::report::NodeFault;

    /// `tests/monitoring.rs` checks this snapshot with promtool, and looks up the alerts' metrics in it.
    #[test]
    fn every_metric_of_a_busy_mesh() {
        let mut answers = sample::flooded();
        sample::status(&mut answers, 1).own.certificates.push(CertificateSeen {
            name: sample::name("www"),
            condition: Condition::Valid,
            expires_unix_s: Some(1_800_000_000),
            renews_unix_s: None,
            error: None,
            revocation_error: None,
        });
        let a = sample::status(&mut answers, 1);
        a.own.forwarder = Some(ForwarderSeen {
            key: a.state.members[&NodeId(1)].key,
            port: 7833,
            public: [].into(),
            problem: None,
            unreachable: [].into(),
            activity: Activity {
                connected: [NodeId(2)].into(),
                open: 2,
                sent: 3,
                received: 4,
                failed: 5,
                limited: 6,
                bytes: 7,
            },
        });
        let copy = DatabaseSeen { stage: Stage::Primary, ..DatabaseSeen::default() };
        a.state.databases.insert(sample::name("main"), Record::begin(9, NodeId(1), 7));
        a.own.databases = Some(std::sync::Arc::new(DatabasesSeen {
            relay_key: a.state.members[&NodeId(1)].key,
            relay_port: 7834,
            relay_problem: None,
            verifier: Default::default(),
            copies: [(sample::name("main"), copy)].into(),
        }));
        let newest = Some(Snapshot { id: "4f2a91c0".into(), unix_ms: 9_000, bytes: 70, from: "b".into() });
        a.own.backups.insert(
            sample::name("main"),
            BackupSeen { newest, proven_unix_ms: Some(8_000), ..BackupSeen::default() },
        );
        a.own.files.insert(sample::name("uploads"), stead_proto::features::files::FilesSeen::default());
        (a.own.firewall, a.own.integrity) = (Some(Box::default()), Some(Box::default()));
        a.own.pages = sample::status(&mut sample::wrong_standby(), 1).own.pages.clone();
        a.own.unwell = vec![NodeFault::DiskFull];
        a.transport.refused_by_peers = [(HandshakeRefusal::WrongPlane, 7)].into();
        let failing = Some(("no route to host".to_string(), 61_000));
        a.recipients = vec![RecipientSeen { to: sample::name("ann"), waiting: 2, failing }];
        answers.extend(sample::silent(&[3]).into_iter().filter(|(id, _)| *id == NodeId(3)));
        let nodes: Vec<_> =
            answers.values().map(|h| (h.name.to_string(), h.answer.as_deref().ok())).collect();
        let text = metrics::of_mesh(&nodes);
        for name in metrics::names() {
            assert!(text.contains(&format!("\n{name}{{")), "{name} is missing");
        }
        insta::assert_snapshot!(text);
    }
}

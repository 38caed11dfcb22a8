//! A member that replays old reports and then equivocates.
//!
//! One agent is killed, and this program reports with its key. Replayed reports must have no effect. Then it
//! sends two valid report chains, each to half of the peers.

use std::time::Duration;

use anyhow::Context as _;
use quinn::Connection;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::now;
use stead_proto::codec;
use stead_proto::limits::REPORT_FRAME_BYTES_MAX;
use stead_proto::report::{self, Report};
use stead_proto::sign::Signed;
use stead_proto::time::Span;

use super::member::{Liar, TIMEOUT, unix_ms};
use super::outage_meter::OutageMeter;

const REPEATS: u64 = 500;
/// An incarnation above any that the killed agent had.
const INCARNATION: u64 = 1_000;
const PAUSE: Duration = Duration::from_millis(5);
const REPORT_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub struct EquivocationResult {
    /// Repetitions sent to each peer.
    pub repeated: u64,
    /// Nodes that were isolated or demoted because of the replays.
    pub believed: usize,
    /// From the first conflicting report until all peers had isolated the node.
    pub cut_off: Span,
    /// The longest time for which visitors were not served.
    pub outage: Span,
}

/// Runs the scenario with the key of `bad`, which must end up isolated.
///
/// # Errors
/// If setup fails, or the node is not isolated in time.
pub fn play(stage: &mut LabMesh, bad: usize) -> anyhow::Result<EquivocationResult> {
    let own = stage.status(bad)?.own;
    stage.kill_agent(bad)?;
    let honest: Vec<usize> = (0..stage.players.len()).filter(|i| *i != bad).collect();
    stage.until("an honest node serves", TIMEOUT, |stage| stage.holder().filter(|i| honest.contains(i)))?;
    let meter = OutageMeter::start(stage)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let liar = runtime.block_on(Liar::connect(stage, bad, &honest))?;
    let first = Report { incarnation: INCARNATION, sequence: 1, previous: [0; 32], ..own };
    runtime.block_on(repeat(&liar, &first))?;
    let believed = count_sanctions(stage, &honest)?;
    let begun = now();
    let faces = runtime.spawn(equivocate(liar, first));
    stage.until("all peers isolate the node", TIMEOUT, |stage| {
        let id = stage.player(bad).ok()?.id;
        honest.iter().all(|i| stage.status(*i).is_ok_and(|s| s.own.isolated.contains(&id))).then_some(())
    })?;
    let cut_off = now().since(begun);
    faces.abort();
    Ok(EquivocationResult { repeated: REPEATS, believed, cut_off, outage: meter.finish()? })
}

fn count_sanctions(stage: &LabMesh, honest: &[usize]) -> anyhow::Result<usize> {
    let mut count = 0;
    for i in honest {
        let status = stage.status(*i).context("an honest node answers")?;
        count += status.own.isolated.len() + status.cases.iter().filter(|case| case.demoted).count();
    }
    Ok(count)
}

/// Replays the report, alternating with one from the previous incarnation.
async fn repeat(liar: &Liar, report: &Report) -> anyhow::Result<()> {
    let earlier = Report { incarnation: INCARNATION - 1, ..report.clone() };
    let both = [report, &earlier].map(|report| liar.key.sign(liar.cluster, report));
    for _ in 0..REPEATS {
        for signed in &both {
            for connection in &liar.connections {
                send(connection, signed.as_ref().map_err(|error| anyhow::anyhow!("{error}"))?).await;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Sends two valid chains until the task is aborted.
async fn equivocate(liar: Liar, first: Report) -> anyhow::Result<()> {
    let signed = liar.key.sign(liar.cluster, &first)?;
    let mut previous = [report::link(&signed); 2];
    for sequence in 2.. {
        let mut both = Vec::new();
        for (face, previous) in (0..).zip(&mut previous) {
            let says = Report { sequence, previous: *previous, unix_ms: unix_ms() + face, ..first.clone() };
            let signed = liar.key.sign(liar.cluster, &says)?;
            *previous = report::link(&signed);
            both.push(signed);
        }
        for (connection, signed) in liar.connections.iter().zip(both.iter().cycle()) {
            send(connection, signed).await;
        }
        tokio::time::sleep(REPORT_EVERY).await;
    }
    Ok(())
}

/// Ignores errors: the peer is expected to close the connection.
async fn send(connection: &Connection, signed: &Signed<Report>) {
    let Ok(bytes) = codec::encode(signed, REPORT_FRAME_BYTES_MAX) else { return };
    if let Ok(mut stream) = connection.open_uni().await
        && stream.write_all(&bytes).await.is_ok()
    {
        let _ = stream.finish();
    }
}

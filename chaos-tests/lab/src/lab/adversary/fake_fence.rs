//! A fence policy whose command succeeds at the second attempt.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use stead::demo::lab_mesh::LabMesh;
use stead_proto::admin::Answer;
use stead_proto::command::Outcome;
use stead_proto::features::fence::Fencing;
use stead_proto::features::fence::spec::FencePolicy;
use stead_proto::order::Act;
use stead_proto::site::Site;
use stead_test_needs::write_program;

use super::member::unix_ms;

const TIMEOUT: Duration = Duration::from_secs(30);
const DAY_MS: u64 = 86_400_000;

/// A fence command that logs its calls.
#[derive(Debug)]
pub struct FakeFence {
    call_log: PathBuf,
}

impl FakeFence {
    /// Applies the policy: at most one node, valid for one day.
    ///
    /// # Errors
    /// If the mesh rejects the policy.
    pub fn give(stage: &LabMesh) -> anyhow::Result<Self> {
        let (script, call_log) = (stage.directory.join("fence"), stage.directory.join("fence.diary"));
        let text = format!(
            "#!/bin/sh\necho \"$@\" >> {call_log}\n[ \"$(wc -l < {call_log})\" -ge 2 ] || {{ echo no route to the provider; exit 1; }}\n",
            call_log = call_log.display()
        );
        write_program(&script, text.as_bytes())?;
        let leader = stage.leader().context("there is no leader")?;
        let state = stage.status(leader)?.state;
        let policy = FencePolicy {
            command: vec![script.display().to_string()],
            nodes_max: 1,
            until_unix_ms: unix_ms() + DAY_MS,
            steps: Vec::new(),
            by: Vec::new(),
        };
        let site = Box::new(Site { fence: Some(policy), ..state.site });
        let ordered =
            stage.order(leader, Act::Apply { base: state.site_version, site, text: String::new() })?;
        ensure!(matches!(ordered, Answer::Committed { outcome: Outcome::Site(_), .. }), "{ordered:?}");
        Ok(Self { call_log })
    }

    /// Waits until the isolated node is fenced. Returns the record and all calls of the command, in order.
    ///
    /// # Errors
    /// On timeout.
    pub fn carried_out(&self, stage: &mut LabMesh) -> anyhow::Result<(Fencing, Vec<String>)> {
        let fencing = stage.until("the node is fenced", TIMEOUT, |stage| {
            let all = 0..stage.players.len();
            let fences =
                all.filter_map(|i| stage.status(i).ok()).find(|status| !status.state.fences.is_empty());
            let fencing = fences?.state.fences.into_values().next()?;
            fencing.outcome.as_ref().is_some_and(|outcome| outcome.failed.is_none()).then_some(fencing)
        })?;
        let call_log = std::fs::read_to_string(&self.call_log)?;
        Ok((fencing, call_log.lines().map(String::from).collect()))
    }
}

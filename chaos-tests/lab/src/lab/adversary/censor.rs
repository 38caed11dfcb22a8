//! A properly elected leader that does not commit operator commands (rule P12).

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::now;
use stead_node::agent::hostile::HOSTILE_FILE;
use stead_proto::admin::Answer;
use stead_proto::incident::IncidentKind;
use stead_proto::order::Act;
use stead_proto::roster::{Member, Standing};
use stead_proto::time::Span;
use stead_test_needs::write_program;

use super::outage_meter::OutageMeter;

const TIMEOUT: Duration = Duration::from_secs(20);

/// How the leader handles a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Accepts it and never replies.
    Sits,
    /// Falsely reports success.
    Lies,
    /// Rejects it.
    Refuses,
}

impl Way {
    pub const ALL: [Self; 3] = [Self::Sits, Self::Lies, Self::Refuses];

    const fn word(self) -> &'static str {
        match self {
            Self::Sits => "sits",
            Self::Lies => "lies",
            Self::Refuses => "refuses",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct CensorResult {
    /// From the command until all honest nodes had applied it.
    pub after: Span,
    /// The longest time for which visitors were not served.
    pub outage: Span,
    /// Nodes that were isolated or demoted.
    pub wronged: usize,
}

/// Writes a wrapper for `program`. Its agents misbehave as set in the file `hostile` beside their
/// configuration.
pub fn hostile_program(program: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let wrapper = directory.join("stead-hostile");
    let program = program.display();
    let agent = format!("{HOSTILE_FILE}=\"${{3%/*}}/hostile\" exec '{program}' \"$@\"");
    let script = format!("#!/bin/sh\n[ \"$1\" = agent ] && {agent}\nexec '{program}' \"$@\"\n");
    write_program(&wrapper, script.as_bytes())?;
    Ok(wrapper)
}

/// Makes the leader hostile and returns its index.
///
/// # Errors
/// If no node leads, or the file cannot be written.
pub fn turn(stage: &mut LabMesh, way: Way) -> anyhow::Result<usize> {
    let leader = stage.until("a node leads", TIMEOUT, |stage| stage.leader())?;
    std::fs::write(file_of(stage, leader)?, way.word())?;
    Ok(leader)
}

/// Makes the leader hostile, submits a command to the other nodes, and waits until it is applied anyway.
///
/// # Errors
/// If setup fails, or the command is not applied in time.
pub fn overrule(stage: &mut LabMesh, way: Way) -> anyhow::Result<CensorResult> {
    let leader = turn(stage, way)?;
    let holder = stage.until_served()?;
    let drained = (0..stage.players.len()).find(|i| ![leader, holder].contains(i)).context("a third node")?;
    let (bad, node) = (stage.player(leader)?.id, stage.player(drained)?.id);
    let meter = OutageMeter::start(stage)?;
    let begun = now();
    let (taker, answer) = submit_to_any(stage, leader, &Act::Drain { node, drained: true })?;
    if let Answer::Committed { .. } = &answer {
        // This timeout is too short to replace the leader.
        stage.until("the acknowledged command is applied", Duration::from_secs(1), |stage| {
            let status = stage.status(taker).ok()?;
            status.state.members.get(&node).is_some_and(is_drained).then_some(())
        })?;
    }
    stage.until("the command is applied and an incident explains the delay", TIMEOUT, |stage| {
        let honest = (0..stage.players.len()).filter(|i| *i != leader);
        honest
            .into_iter()
            .all(|i| {
                stage.status(i).is_ok_and(|status| {
                    let done = status.state.members.get(&node).is_some_and(is_drained);
                    done && status.state.incidents.iter().any(|one| one.matter == IncidentKind::Neglect(bad))
                })
            })
            .then_some(())
    })?;
    let after = now().since(begun);
    std::fs::remove_file(file_of(stage, leader)?)?;
    let wronged = (0..stage.players.len())
        .filter_map(|i| stage.status(i).ok())
        .map(|status| status.own.isolated.len() + status.cases.iter().filter(|case| case.demoted).count())
        .sum();
    let undrained = Act::Drain { node, drained: false };
    stage.until("the node is no longer drained", TIMEOUT, |stage| {
        submit_to_any(stage, leader, &undrained).ok()?;
        stage
            .status(taker)
            .is_ok_and(|s| s.state.members.get(&node).is_some_and(|m| !is_drained(m)))
            .then_some(())
    })?;
    Ok(CensorResult { after, outage: meter.finish()?, wronged })
}

/// Tries each honest node until one accepts the command, as the CLI does. A node that rejected this leader in
/// an earlier run knows no other leader.
fn submit_to_any(stage: &mut LabMesh, leader: usize, act: &Act) -> anyhow::Result<(usize, Answer)> {
    let operator = stage.operator_handle();
    stage.until("a node accepts the command", TIMEOUT, |stage| {
        (0..stage.players.len()).filter(|i| *i != leader).find_map(|i| {
            match operator.order_once(i, act.clone()) {
                Ok(Answer::Unavailable { unknown: false, .. }) | Err(_) => None,
                Ok(answer) => Some((i, answer)),
            }
        })
    })
}

fn is_drained(member: &Member) -> bool {
    member.standing == Standing::Drained
}

/// The file that controls how an agent misbehaves.
pub(super) fn file_of(stage: &LabMesh, i: usize) -> anyhow::Result<PathBuf> {
    Ok(stage.player(i)?.directory().join("hostile"))
}

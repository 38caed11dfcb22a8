//! A lab mesh for one test, with helpers to query it.
//!
//! **Invariant.** Dropping it removes its processes, namespaces and files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::process::Process;
use stead_deploy::lab::user_namespace::{Privilege, privilege};
use stead_deploy::lab::{Family, Topology};
use stead_node::base::identity::Identity;
use stead_proto::admin::{Answer, Status};
use stead_proto::id::Name;
use stead_proto::order::Act;

use super::restrictions::{self, Restriction};

pub const PATIENCE: Duration = Duration::from_secs(20);

pub struct TestMesh {
    pub stage: LabMesh,
    pub(super) program: String,
    files: Files,
}

struct Files(PathBuf);

impl Drop for Files {
    fn drop(&mut self) {
        // Leftover files are harmless.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

impl TestMesh {
    /// Starts a mesh and waits until all nodes have joined and one serves. Every node runs `program`. `lacks`
    /// lists the initial restrictions of some hosts.
    ///
    /// # Errors
    /// Without root, or if the mesh does not come up.
    pub fn raise(program: &str, nodes: u8, lacks: &[(&str, &[Restriction])]) -> anyhow::Result<Self> {
        Self::launch_with_spare_hosts(program, nodes, 0, lacks)
    }

    /// Like [`TestMesh::raise`], with spare hosts for nodes that join later.
    ///
    /// # Errors
    /// As [`TestMesh::raise`].
    pub fn launch_with_spare_hosts(
        program: &str,
        nodes: u8,
        hosts: u8,
        lacks: &[(&str, &[Restriction])],
    ) -> anyhow::Result<Self> {
        Self::launch_in(Topology::of(nodes.saturating_add(hosts)), program, nodes, lacks)
    }

    /// Like [`TestMesh::raise`], in a given topology.
    ///
    /// # Errors
    /// As [`TestMesh::raise`].
    pub fn launch_in(
        topology: Topology,
        program: &str,
        nodes: u8,
        lacks: &[(&str, &[Restriction])],
    ) -> anyhow::Result<Self> {
        if privilege()? != Some(Privilege::Root) {
            bail!("these tests make network namespaces and mounts: run them as root");
        }
        let files = Files(scratch(&std::env::temp_dir())?);
        for (name, handicaps) in lacks {
            restrictions::write(&files.0, name, handicaps)?;
        }
        let cast = LabMeshSpec {
            nodes,
            lease_ms: 350,
            program: program.into(),
            directory: files.0.clone(),
            gate: None,
            family: Family::Ip4,
            judges: true,
        };
        let mut scene = Self { stage: LabMesh::launch_in(topology, &cast)?, program: program.into(), files };
        scene.stage.until_served()?;
        let all: Vec<usize> = (0..scene.stage.players.len()).collect();
        scene.until_joined(&all)?;
        Ok(scene)
    }

    /// Sets the restrictions for the next starts of node `i`.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn handicap(&self, i: usize, handicaps: &[Restriction]) -> anyhow::Result<()> {
        restrictions::write(&self.files.0, self.stage.player(i)?.name.as_str(), handicaps)
    }

    /// The directory of node `i`.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn home(&self, i: usize) -> anyhow::Result<PathBuf> {
        Ok(self.stage.player(i)?.directory().to_path_buf())
    }

    /// Everything that the agent of node `i` has ever logged.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn log(&self, i: usize) -> anyhow::Result<String> {
        let path = self.home(i)?.join("agent.log");
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    /// Replaces a text in `agent.toml` of node `i`.
    ///
    /// # Errors
    /// If the file does not contain `from`.
    pub fn reconfigure(&self, i: usize, from: &str, to: &str) -> anyhow::Result<()> {
        let path = self.home(i)?.join("agent.toml");
        let text = std::fs::read_to_string(&path)?;
        if !text.contains(from) {
            bail!("{} does not contain {from}", path.display());
        }
        Ok(std::fs::write(&path, text.replace(from, to))?)
    }

    /// An operator of the mesh: `director` and `deputy` are admins, `watcher` is a viewer.
    ///
    /// # Errors
    /// If there is no such operator.
    pub fn operator(&self, name: &str) -> anyhow::Result<Identity> {
        Ok(Identity::load(&self.operator_files(name).join("operator.key"))?)
    }

    /// The directory of an operator's key and context.
    #[must_use]
    pub fn operator_files(&self, name: &str) -> PathBuf {
        let directory = if name == "director" { "operator".into() } else { format!("operator-{name}") };
        self.stage.directory.join(directory)
    }

    /// Signs `act` as the operator with this name, and gives it to node `i`.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn order(&self, name: &str, i: usize, act: Act) -> anyhow::Result<Answer> {
        self.stage.operator_handle().with_operator_key(self.operator(name)?).order(i, act)
    }

    /// Waits until all of `nodes` follow a leader and know their services.
    ///
    /// # Errors
    /// On timeout.
    pub fn until_joined(&mut self, nodes: &[usize]) -> anyhow::Result<()> {
        let ready = |status: Status| {
            let ready = status.endpoints.iter().all(|endpoint| endpoint.ready);
            (status.waiting.is_none() && status.leader_fresh && ready).then_some(())
        };
        self.stage.until("the nodes have joined", PATIENCE, |stage| {
            nodes.iter().try_for_each(|i| stage.status(*i).ok().and_then(ready))
        })
    }

    /// Waits until `look` finds something in the status of node `i`.
    ///
    /// # Errors
    /// On timeout.
    pub fn until_status<T>(
        &mut self,
        i: usize,
        what: &str,
        look: impl Fn(&Status) -> Option<T>,
    ) -> anyhow::Result<T> {
        self.stage.until(what, PATIENCE, |stage| stage.status(i).ok().as_ref().and_then(&look))
    }

    /// Submits a command to node `i` until it is committed, with any outcome. Retries because an election may
    /// be in progress.
    ///
    /// # Errors
    /// On timeout. Includes the last reply.
    pub fn commit(&mut self, i: usize, act: &Act) -> anyhow::Result<()> {
        let mut last = String::new();
        let done = self.stage.until("the command is committed", PATIENCE, |stage| {
            let answer = stage.order(i, act.clone());
            last = format!("{answer:?}");
            matches!(answer, Ok(Answer::Committed { .. })).then_some(())
        });
        done.context(last)
    }

    /// Waits until the agent of node `i` fails. Returns its log from byte `since` on.
    ///
    /// # Errors
    /// If the agent keeps running or exits with success.
    pub fn refusal(&mut self, i: usize, since: usize) -> anyhow::Result<String> {
        let ended = self.stage.agent(i)?.wait(PATIENCE);
        let said = self.log(i)?.get(since..).unwrap_or_default().to_owned();
        match ended {
            Ok(status) if !status.success() => Ok(said),
            Ok(status) => Err(anyhow!("the agent ended with {status}: {said}")),
            Err(error) => Err(anyhow!("the agent should have refused to start: {error}: {said}")),
        }
    }

    /// Starts the agent of node `i`, expects it to fail, and returns its log.
    ///
    /// # Errors
    /// If the agent starts.
    pub fn refused_start(&mut self, i: usize) -> anyhow::Result<String> {
        let since = self.log(i)?.len();
        self.stage.start_agent(i)?;
        self.refusal(i, since)
    }

    /// Like [`TestMesh::first_start`], but expects the agent to fail and returns its log.
    ///
    /// # Errors
    /// If the agent keeps running or exits with success.
    pub fn refused_first_start(&self, i: usize) -> anyhow::Result<String> {
        let (mut agent, log) = self.first_start(i)?;
        let ended = agent.wait(PATIENCE)?;
        let said = std::fs::read_to_string(log)?;
        if ended.success() { Err(anyhow!("the agent ended with {ended}: {said}")) } else { Ok(said) }
    }

    /// Deletes the store of node `i` and starts its agent with `--create`. Returns the process and the path
    /// of its log.
    pub fn first_start(&self, i: usize) -> anyhow::Result<(Process, PathBuf)> {
        let home = self.home(i)?;
        if home.join("data").exists() {
            std::fs::remove_dir_all(home.join("data"))?;
        }
        let config = home.join("agent.toml");
        let argv = [
            self.program.as_ref(),
            "agent".as_ref(),
            "--config".as_ref(),
            config.as_os_str(),
            "--create".as_ref(),
        ];
        let log = home.join("first-start.log");
        let here = self.stage.lab.namespace(self.stage.player(i)?.place)?;
        Ok((Process::start(here, &argv, &[], &log)?, log))
    }

    /// The endpoint's name.
    ///
    /// # Errors
    /// Never.
    pub fn endpoint(&self) -> anyhow::Result<Name> {
        Ok("www".parse()?)
    }
}

/// A figure of a process in kB, such as `VmRSS` or `VmHWM` (proc(5)).
///
/// # Errors
/// If the process is gone.
pub fn memory_kb(pid: u32, figure: &str) -> anyhow::Result<u64> {
    let text = std::fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("status"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(figure)?.strip_prefix(':'));
    let number = line.and_then(|line| line.split_whitespace().next()).context("no such figure")?;
    Ok(number.parse()?)
}

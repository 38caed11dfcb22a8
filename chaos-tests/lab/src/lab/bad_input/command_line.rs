//! The operator's command line, on the visitor's host.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::LabHost;
use stead_deploy::lab::process::Process;

use super::TestMesh;

/// Timeout for a command that waits for the mesh to change.
const ENDED_WITHIN: Duration = Duration::from_secs(120);

/// What a command printed, and its exit code.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code; none if a signal ended it.
    pub code: Option<i32>,
    /// Standard output and standard error.
    pub text: String,
}

/// A command that runs.
pub struct RunningCommand(pub Process);

impl RunningCommand {
    /// Waits until the command exits.
    ///
    /// # Errors
    /// After two minutes.
    pub fn told(mut self) -> anyhow::Result<CommandOutput> {
        let code = self.0.wait(ENDED_WITHIN)?.code();
        Ok(CommandOutput { code, text: fs::read_to_string(self.0.log())? })
    }
}

/// Starts a `stead` command as the operator `director`.
pub fn start(stage: &LabMesh, program: &str, arguments: &[&str]) -> anyhow::Result<RunningCommand> {
    start_as(stage, program, &operator_handle(stage), &[], &[arguments, &["--timeout", "30s"]].concat())
}

fn operator_handle(stage: &LabMesh) -> PathBuf {
    stage.directory.join("operator/mesh.toml")
}

/// Like [`start`], with the given `mesh.toml`, extra environment variables and the default timeout.
pub fn start_as(
    stage: &LabMesh,
    program: &str,
    context: &Path,
    environment: &[(&str, &str)],
    arguments: &[&str],
) -> anyhow::Result<RunningCommand> {
    let context = context.display().to_string();
    let argv: Vec<&str> = [&[program], arguments, &["--context", &context]].concat();
    let number = fs::read_dir(&stage.directory)?.count();
    let log = stage.directory.join(format!("operator-{number}.log"));
    fs::write(&log, "")?;
    Ok(RunningCommand(Process::start(stage.lab.namespace(LabHost::Visitor)?, &argv, environment, &log)?))
}

impl TestMesh {
    /// Starts a `stead` command as the operator `director`.
    pub fn ask(&self, arguments: &[&str]) -> anyhow::Result<RunningCommand> {
        start(&self.stage, &self.program, arguments)
    }

    /// Like [`TestMesh::ask`], with the default timeout, so that an unreachable node does not cost 30 s.
    pub fn ask_as_usual(&self, arguments: &[&str]) -> anyhow::Result<RunningCommand> {
        start_as(&self.stage, &self.program, &operator_handle(&self.stage), &[], arguments)
    }

    /// Runs a command and returns its JSON.
    ///
    /// # Errors
    /// If it fails. Includes its output and the agents' last log lines.
    pub fn done(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let told = self.ask(&[arguments, &["--json"]].concat())?.told()?;
        ensure!(told.code == Some(0), "{arguments:?}: {told:?}\n{}", self.stage.logs());
        // Messages on standard error precede the JSON.
        let json = told.text.find('{').and_then(|at| told.text.get(at..)).unwrap_or_default();
        serde_json::from_str(json).with_context(|| format!("{arguments:?}: {}", told.text))
    }

    /// Applies the site with `change` made to its text.
    ///
    /// # Errors
    /// If the text is unchanged, or the mesh rejects it.
    pub fn apply(&self, change: impl FnOnce(&str) -> String) -> anyhow::Result<()> {
        let shown = self.done(&["site", "show"])?;
        let text = shown.get("text").and_then(Value::as_str).context("the site has no text")?;
        let changed = change(text);
        ensure!(changed != text, "nothing would change in:\n{text}");
        let file = self.stage.directory.join("site.toml");
        fs::write(&file, changed)?;
        self.done(&["apply", &file.display().to_string()]).map(drop)
    }
}

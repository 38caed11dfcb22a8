//! The operator's command line, on the visitor's host.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use stead::demo::stage::Stage;
use stead_deploy::lab::Place;
use stead_deploy::lab::process::Process;

use super::Scene;

/// How long a command may take that waits for a mesh to change.
const ENDED_WITHIN: Duration = Duration::from_secs(120);

/// What a command printed, and its exit code.
#[derive(Debug)]
pub struct Told {
    /// The exit code; none if a signal ended it.
    pub code: Option<i32>,
    /// What it printed, also beside its output.
    pub text: String,
}

/// A command that runs.
pub struct Asked(pub Process);

impl Asked {
    /// Waits until it ends.
    ///
    /// # Errors
    /// That it does not in two minutes.
    pub fn told(mut self) -> anyhow::Result<Told> {
        let code = self.0.wait(ENDED_WITHIN)?.code();
        Ok(Told { code, text: fs::read_to_string(self.0.log())? })
    }
}

/// Starts a command of `program`, which is `stead`, as the director of a mesh.
///
/// # Errors
/// That it cannot be started.
pub fn start(stage: &Stage, program: &str, arguments: &[&str]) -> anyhow::Result<Asked> {
    start_as(stage, program, &director(stage), &[], &[arguments, &["--timeout", "30s"]].concat())
}

fn director(stage: &Stage) -> PathBuf {
    stage.directory.join("operator/mesh.toml")
}

/// The same as whoever has this `mesh.toml`, with more in its environment, and no more patience than it has by itself.
///
/// # Errors
/// That it cannot be started.
pub fn start_as(
    stage: &Stage,
    program: &str,
    context: &Path,
    environment: &[(&str, &str)],
    arguments: &[&str],
) -> anyhow::Result<Asked> {
    let context = context.display().to_string();
    let argv: Vec<&str> = [&[program], arguments, &["--context", &context]].concat();
    let number = fs::read_dir(&stage.directory)?.count();
    let log = stage.directory.join(format!("operator-{number}.log"));
    fs::write(&log, "")?;
    Ok(Asked(Process::start(stage.lab.namespace(Place::Visitor)?, &argv, environment, &log)?))
}

impl Scene {
    /// Starts a `stead` command of the director's.
    ///
    /// # Errors
    /// That it cannot be started.
    pub fn ask(&self, arguments: &[&str]) -> anyhow::Result<Asked> {
        start(&self.stage, &self.program, arguments)
    }

    /// The same with no more patience than the command has by itself: what it asks silent nodes costs no half minute.
    ///
    /// # Errors
    /// That it cannot be started.
    pub fn ask_as_usual(&self, arguments: &[&str]) -> anyhow::Result<Asked> {
        start_as(&self.stage, &self.program, &director(&self.stage), &[], arguments)
    }

    /// Runs a command, which has to succeed; its JSON.
    ///
    /// # Errors
    /// That it does not, with what it said and the ends of the agents' logs.
    pub fn done(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let told = self.ask(&[arguments, &["--json"]].concat())?.told()?;
        ensure!(told.code == Some(0), "{arguments:?}: {told:?}\n{}", self.stage.logs());
        // What is said beside the output comes first.
        let json = told.text.find('{').and_then(|at| told.text.get(at..)).unwrap_or_default();
        serde_json::from_str(json).with_context(|| format!("{arguments:?}: {}", told.text))
    }

    /// Applies the site with `change` made to its text.
    ///
    /// # Errors
    /// That it changes nothing, or that it is refused.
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

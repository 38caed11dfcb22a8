//! Runs `systemctl`, `systemd-run` and `docker`, with a deadline.

use std::io;
use std::time::Duration;

use tokio::process::Command;

use crate::base::program;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// `None` if there is no such container.
pub(super) async fn inspect(container: &str, format: &str) -> io::Result<Option<String>> {
    match run("docker", ["container", "inspect", &format!("--format={format}"), container]).await {
        Err(error) if error.to_string().contains("No such") => Ok(None),
        shown => shown.map(Some),
    }
}

pub(super) async fn run<'a>(name: &str, words: impl IntoIterator<Item = &'a str>) -> io::Result<String> {
    program::output_of(Command::new(name).args(words), ANSWER_WITHIN).await
}

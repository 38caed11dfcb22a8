//! Runs `systemctl`, `systemd-run` and `docker`, with a deadline.

use std::io;
use std::time::Duration;

use tokio::process::Command;

use crate::base::program;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn run<'a>(name: &str, words: impl IntoIterator<Item = &'a str>) -> io::Result<String> {
    program::output_of(Command::new(name).args(words), ANSWER_WITHIN).await
}

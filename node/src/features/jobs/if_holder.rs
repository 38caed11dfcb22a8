//! `stead if-holder`: runs a command while the permit is valid. It needs no rights, and no answer from the agent.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use stead_proto::features::jobs::permits::KILL_AFTER;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::place::{self, Place};
use crate::base::program::{self, Program};

const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, PartialEq, Eq)]
pub enum End {
    /// The command was not started.
    NotHolder,
    Ended(ExitStatus),
    /// The command was stopped, because the permit ended or a signal came.
    Stopped,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "no agent with an endpoint has run on this server since it booted, or the mesh version is below 11: see `stead status`"
    )]
    NoAgent,
    #[error("name one of the endpoints: {}", .0.join(", "))]
    Endpoint(Vec<String>),
    #[error(transparent)]
    Program(#[from] program::Error),
    #[error(transparent)]
    System(#[from] io::Error),
}

/// Runs `name` with `arguments`. Whatever it leaves running in its process group is killed.
///
/// # Errors
/// If it is unknown whether this server is the holder, or the command cannot be started.
pub async fn run(
    run_dir: &Path,
    endpoint: Option<&str>,
    name: &OsString,
    arguments: &[OsString],
) -> Result<End, Error> {
    let root = place::root_beside(run_dir);
    let known = place::endpoints(&root);
    let place = match (endpoint, known.as_slice()) {
        (_, []) => return Err(Error::NoAgent),
        (None, [only]) => Place::new(&root, only),
        (Some(named), _) if known.iter().any(|one| one == named) => Place::new(&root, named),
        _ => return Err(Error::Endpoint(known)),
    };
    let _in_use = place.enter()?;
    if !place.has_valid_permit() || !place.are_mirrors_ready() || place.must_stand_still() {
        return Ok(End::NotHolder);
    }
    let (mut terminate, mut interrupt, mut hang_up) =
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?, signal(SignalKind::hangup())?);
    let mut running = Program::start(Command::new(name).args(arguments))?;
    let permitted = wait_until(|| place.must_stand_still() || !place.has_valid_permit());
    tokio::select! {
        () = running.ended() => {
            running.kill();
            return Ok(End::Ended(running.wait().await?));
        }
        () = permitted => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = hang_up.recv() => {}
    }
    tokio::select! {
        biased;
        // A program is killed when it is dropped.
        () = wait_until(|| place.must_stand_still()) => {}
        () = running.stop_within(Duration::from_millis(KILL_AFTER.as_ms())) => {}
    }
    Ok(End::Stopped)
}

async fn wait_until(is_so: impl Fn() -> bool) {
    while !is_so() {
        sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock;
    use stead_proto::features::jobs::permits::Permit;
    use stead_proto::time::Instant;

    #[tokio::test]
    async fn a_command_runs_only_while_the_permit_is_valid() {
        let directory = tempfile::tempdir().unwrap();
        let run_dir = directory.path().join("run");
        let place = Place::new(&place::root_beside(&run_dir), "www");
        let shell = async |endpoint, script: &str| {
            run(&run_dir, endpoint, &"sh".into(), &["-c".into(), script.into()]).await
        };
        assert!(matches!(shell(None, "exit 7").await, Err(Error::NoAgent)));
        for permit in [Permit::Stop, Permit::Run(Instant::ZERO), Permit::Run(Instant::NEVER)] {
            place.set_permit(permit, &[]).unwrap();
            assert_eq!(shell(None, "exit 7").await.unwrap(), End::NotHolder);
        }
        assert!(matches!(shell(Some("shop"), "exit 7").await, Err(Error::Endpoint(_))));
        place.set_permit(Permit::Run(clock::now()), &[]).unwrap();
        assert!(
            matches!(shell(Some("www"), "exit 7").await, Ok(End::Ended(status)) if status.code() == Some(7))
        );
        place.set_permit(Permit::Run(clock::now()), &[]).unwrap();
        let revoke = async {
            while !place.is_in_use() {
                tokio::task::yield_now().await;
            }
            place.set_permit(Permit::Stop, &[]).unwrap();
        };
        assert_eq!(tokio::join!(shell(None, "sleep 600"), revoke).0.unwrap(), End::Stopped);

        place.set_permit(Permit::Run(clock::now()), &[]).unwrap();
        let (begun, marker) = (clock::now(), place.freeze_marker());
        let ends_lease = format!("trap '' TERM; touch {}; sleep 600", marker.display());
        assert_eq!(shell(None, &ends_lease).await.unwrap(), End::Stopped);
        assert!(clock::now().since(begun) < KILL_AFTER, "without a lease, it gets no time to stop");
        assert_eq!(shell(None, "exit 7").await.unwrap(), End::NotHolder);
    }
}

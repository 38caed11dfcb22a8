//! Handles Ctrl-C and SIGTERM during the demo: deletes the files and exits, which tears down the lab.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};

use tokio::signal::unix::{SignalKind, signal};

/// The shell's convention: 128 + SIGINT.
const EXIT_CODE: i32 = 130;

/// A background signal handler.
pub(super) struct Interrupt {
    awaited: Arc<AtomicBool>,
    happened: Receiver<()>,
}

impl Interrupt {
    /// Installs the handler. A signal deletes `directory` and exits, unless [`Self::wait`] was called.
    pub(super) fn watch(directory: PathBuf) -> std::io::Result<Self> {
        let awaited = Arc::new(AtomicBool::new(false));
        let (sender, happened) = channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let is_awaited = awaited.clone();
        std::thread::Builder::new().name("interrupt".into()).spawn(move || {
            if runtime.block_on(interrupted()).is_err() {
                return;
            }
            if is_awaited.load(Ordering::Acquire) {
                let _ = sender.send(());
                return;
            }
            let _ = std::fs::remove_dir_all(&directory);
            // Agents and sites die with this process, which releases namespaces, links and mounts.
            std::process::exit(EXIT_CODE);
        })?;
        Ok(Self { awaited, happened })
    }

    /// Blocks until a signal arrives. The process then keeps running.
    pub(super) fn wait(&self) {
        self.awaited.store(true, Ordering::Release);
        let _ = self.happened.recv();
    }
}

async fn interrupted() -> std::io::Result<()> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}

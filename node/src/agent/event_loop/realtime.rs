//! The lease thread: its runtime and its real-time priority.

use std::io;
use std::thread::JoinHandle;

use crate::base::sys;

/// Above every ordinary thread, below the kernel's own.
const PRIORITY: u8 = 20;

/// Starts the thread and runs `work` on a single-threaded runtime in it, with real-time priority if that
/// is asked for and permitted.
///
/// # Errors
/// If the thread cannot be created.
pub(crate) fn spawn<F, W>(wanted: bool, work: W) -> io::Result<JoinHandle<()>>
where
    F: Future<Output = ()>,
    W: FnOnce() -> F + Send + 'static,
{
    std::thread::Builder::new().name("stead-lease".into()).spawn(move || {
        if wanted && let Err(error) = sys::become_realtime(PRIORITY) {
            tracing::info!(
                %error,
                "no real-time priority (CAP_SYS_NICE is missing): on a busy server, the site may move away although nothing is wrong"
            );
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        match runtime {
            Ok(runtime) => runtime.block_on(work()),
            Err(error) => tracing::error!(%error, "cannot start the lease thread"),
        }
    })
}

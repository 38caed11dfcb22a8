//! Spreads work on many files over a few threads. They inherit the low priority of the caller.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

const THREADS_MAX: usize = 4;
/// Fewer are done before a thread has started.
const ITEMS_PER_THREAD_MIN: usize = 16;

/// The results are in any order.
pub(super) fn map<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let mut threads = (items.len() / ITEMS_PER_THREAD_MIN).min(THREADS_MAX);
    if threads > 1 {
        threads = threads.min(thread::available_parallelism().map_or(1, usize::from));
    }
    let next = AtomicUsize::new(0);
    let share = || -> Vec<R> {
        std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed))).map(&work).collect()
    };
    thread::scope(|scope| {
        // If none can be started, this thread does all.
        let others: Vec<_> =
            (1..threads).flat_map(|_| thread::Builder::new().spawn_scoped(scope, share)).collect();
        let mut results = share();
        for other in others {
            results.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    })
}

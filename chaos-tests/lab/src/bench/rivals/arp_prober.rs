//! Resolves an address repeatedly, as new hosts on the link would. Any server that replies would get their
//! traffic.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use stead_deploy::lab::{Lab, LabHost};
use stead_node::vip::{probe::probe, rtnl::Rtnl};

const ASKS_EVERY: Duration = Duration::from_millis(10);

/// Probes until dropped. A tap records the replies.
pub struct ArpProber {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl ArpProber {
    /// Starts probing from the visitor's host.
    ///
    /// # Errors
    /// If the lab has no such host.
    pub fn start(lab: &Lab, address: IpAddr) -> anyhow::Result<Self> {
        let host = lab.namespace(LabHost::Visitor)?.try_clone()?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || host.run(|| ask(address, &stopped))?);
        Ok(Self { stop, thread: Some(thread) })
    }

    /// Stops probing.
    ///
    /// # Errors
    /// If a probe could not be sent.
    pub fn end(mut self) -> anyhow::Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().context("the prober was already stopped")?;
        thread.join().map_err(|_| anyhow!("the prober panicked"))?
    }
}

impl Drop for ArpProber {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn ask(address: IpAddr, stopped: &AtomicBool) -> anyhow::Result<()> {
    let links = Rtnl::open()?.links()?;
    let uplink = links.iter().find(|link| link.name == "eth0").context("the visitor has no eth0")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    while !stopped.load(Ordering::Relaxed) {
        runtime.block_on(probe(uplink, address, ASKS_EVERY))?;
        thread::sleep(ASKS_EVERY);
    }
    Ok(())
}

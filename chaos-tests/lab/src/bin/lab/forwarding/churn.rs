//! Forwards short and long connections for a long time, checks every byte, and watches the forwarders' memory.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use stead_lab::footprint::Footprint;
use stead_lab::lab::forwarding::{FREE_PORTS, ForwardingLab, TIMEOUT, VISITOR};
use stead_proto::features::forwarding::Forward;
use stead_sim::rng::Rng;

/// More than a million in an hour.
const PER_MINUTE: u32 = 17_000;
/// Connections that stay open. One of them is replaced for every hundred short ones, except the first.
const LONG: usize = 200;

pub(crate) fn run(program: &Path, minutes: u64) -> Result<()> {
    let mut lab = ForwardingLab::begin(program, Some(Forward::default()))?;
    let [holder, entry, _] = lab.until_settled()?;
    let (application, host) = (lab.listen(holder, FREE_PORTS[0])?, lab.host(VISITOR)?);
    let to = SocketAddr::new(lab.mesh.home(entry)?, FREE_PORTS[0]);
    let pids = [lab.forwarder_pid(entry)?, lab.forwarder_pid(holder)?];
    let mut long =
        host.run(|| (0..LONG).map(|_| open(to, &application)).collect::<io::Result<Vec<_>>>())??;
    let (mut rng, mut due) = (Rng::new(1), Instant::now());
    println!("| minute | connections | KiB, entry | KiB, holder | descriptors |\n|---|---|---|---|---|");
    for minute in 1..=minutes {
        let churn = || {
            for _ in 0..PER_MINUTE {
                due += Duration::from_secs(60) / PER_MINUTE;
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                let mut ends = open(to, &application)?;
                if let Some(old) = long.get_mut(1 + rng.place(100 * LONG)) {
                    std::mem::swap(old, &mut ends);
                }
                exchange(&ends, &mut rng).and_then(|()| close(ends, &mut rng))?;
            }
            long.iter().try_for_each(|ends| exchange(ends, &mut rng))
        };
        host.run(churn)?.with_context(|| format!("a connection was lost\n{}", lab.stage().logs()))?;
        let [near, far] = pids.map(Footprint::of);
        let (near, far, sent) = (near?, far?, lab.activity(entry)?.sent);
        println!(
            "| {minute} | {sent} | {} | {} | {} |",
            near.anonymous_kib, far.anonymous_kib, near.descriptors
        );
    }
    println!("No connection was lost.");
    lab.end()
}

fn open(to: SocketAddr, application: &TcpListener) -> io::Result<[TcpStream; 2]> {
    let visitor = TcpStream::connect_timeout(&to, TIMEOUT)?;
    visitor.set_read_timeout(Some(TIMEOUT))?;
    Ok([visitor, application.accept()?.0])
}

fn exchange([visitor, application]: &[TcpStream; 2], rng: &mut Rng) -> Result<()> {
    for (mut from, mut to) in [(visitor, application), (application, visitor)] {
        let sent: Vec<u8> = (0..1 << rng.below(12)).flat_map(|_| rng.bits().to_le_bytes()).collect();
        let mut received = vec![0; sent.len()];
        from.write_all(&sent)?;
        to.read_exact(&mut received)?;
        ensure!(received == sent, "the bytes differ");
    }
    Ok(())
}

/// Either side closes first.
fn close(mut ends: [TcpStream; 2], rng: &mut Rng) -> Result<()> {
    rng.shuffle(&mut ends);
    let [first, second] = &ends;
    for (from, mut to) in [(first, second), (second, first)] {
        from.shutdown(Shutdown::Write)?;
        ensure!(to.read(&mut [0])? == 0, "bytes after the end");
    }
    Ok(())
}

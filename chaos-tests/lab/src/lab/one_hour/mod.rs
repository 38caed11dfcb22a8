//! The faults of [`stead_sim::absence`] in real time, on deployed servers with real nginx, PostgreSQL, BIND, sshd and
//! an ACME CA. Shell scripts stand in for the providers, cloud-init and systemd.
//!
//! **Invariant.** During the absence the operator runs no command but the one that applies a wrong configuration.

mod shop;
mod visitors;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stead_deploy::lab::process::Process;

use super::deploy_walk::place;
use super::flood::flooder::{Order, Way};
use shop::{NAME_SERVER, Shop};
use stead_sim::absence::{ABSENCE_MS, Fault};
use visitors::{VISIT_EVERY, Visitors};

/// Each fault with its minute of sixty. All strike the server that serves the site then.
const STORY: [(u32, Fault); 9] = [
    (1, Fault::Leak),
    (3, Fault::Loss),
    (12, Fault::Compromise),
    (20, Fault::FullDisk),
    (29, Fault::ProviderDown),
    (37, Fault::ProviderBack),
    (42, Fault::ExpiredToken),
    (47, Fault::Loss),
    (57, Fault::WrongConfiguration),
];
/// The loss of two servers, the compromise and the full disk.
const REBUILDS: usize = 4;
/// As many as the goal allows in three weeks.
const DOWN_MAX: Duration = Duration::from_millis(ABSENCE_MS / 10_000);

/// Deploys the shop, leaves it alone for `lasts`, prints what happens, and writes the page of `stead report` to `report`.
///
/// # Errors
/// If a program is missing, a server is not replaced, a write is lost, or too many visits fail.
pub fn play(program: &Path, report: &Path, lasts: Duration) -> anyhow::Result<()> {
    let directory = tempfile::Builder::new().prefix("stead-hour-").tempdir()?;
    let mut shop = Shop::deploy(program, directory.path(), lasts)?;
    let played = leave(&mut shop, lasts).and_then(|visitors| come_back(&shop, visitors, report));
    played.with_context(|| shop.hosts.logs())
}

fn leave(shop: &mut Shop, lasts: Duration) -> anyhow::Result<Visitors> {
    println!("{}", shop.ask("away 3w --start --rdap off")?);
    let (mut visitors, begun, mut story) = (Visitors::start(shop)?, Instant::now(), STORY.iter().peekable());
    let (mut failed, mut down, mut _flooder) = (0, None, None);
    while begun.elapsed() < lasts {
        let at = format!("{:2}:{:02}", begun.elapsed().as_secs() / 60, begun.elapsed().as_secs() % 60);
        visitors.collect();
        shop.provide()?.into_iter().for_each(|news| println!("{at}  {news}"));
        if let Some((_, fault)) = story.next_if(|(minute, _)| begun.elapsed() >= lasts * *minute / 60) {
            let holder = shop.machine(visitors.served_by.as_deref().context("no visitor was served")?)?;
            let (node, since) =
                (shop.node_on(holder)?, visitors.failed - std::mem::replace(&mut failed, visitors.failed));
            println!(
                "{at}  {} while {node} serves; {since} visits have failed since the last fault",
                fault.as_str()
            );
            match fault {
                Fault::Loss => shop.power_off(holder)?,
                Fault::Compromise => _flooder = Some(flood(shop, holder)?),
                Fault::FullDisk => shop.on(holder, "cat /dev/zero > /var/lib/postgresql/ballast || true")?,
                Fault::ExpiredToken => {
                    shop.on(holder, "echo hmac-sha256:stead:ZXhwaXJlZA== > /etc/stead/dns.token")?
                }
                Fault::Leak => {
                    shop.write("leak", &(lasts / 15).div_duration_f64(VISIT_EVERY).round().to_string())?
                }
                Fault::ProviderDown => {
                    shop.write(&format!("down-{node}"), "")?;
                    shop.hosts.lab.link_down(place(holder)?)?;
                    down = Some((holder, node));
                }
                Fault::ProviderBack => {
                    let (machine, node) = down.take().context("no provider is down")?;
                    shop.hosts.lab.link_up(place(machine)?)?;
                    fs::remove_file(shop.hosts.directory.join(format!("down-{node}")))?;
                }
                Fault::WrongConfiguration => {
                    shop.write("nginx/shop.conf", &shop::NGINX.replace(":8000", ":8001"))?;
                    shop.order("apply site.toml")?;
                }
            }
        }
        std::thread::sleep(VISIT_EVERY);
    }
    Ok(visitors)
}

/// At the name server's host, where nothing listens on that port.
fn flood(shop: &Shop, machine: usize) -> anyhow::Result<Process> {
    let (lab, place) = (&shop.hosts.lab, place(machine)?);
    let to = std::net::SocketAddrV4::new(lab.ip4(NAME_SERVER), 9);
    let order = Order { way: Way::Raw, from: lab.ip4(place), to, per_s: Some(1_000), lasts_ms: 30_000 };
    let log = shop.hosts.directory.join("flood.log");
    Ok(Process::start(lab.namespace(place)?, &order.argv(&shop.hosts.program), &[], &log)?)
}

fn come_back(shop: &Shop, mut visitors: Visitors, report: &Path) -> anyhow::Result<()> {
    visitors.stop()?;
    fs::write(report, shop.ask("report --html")?)?;
    let summary = shop.ask("report")?;
    println!("\n{summary}\n{}", shop.ask("status")?);
    let holder = shop.machine(visitors.served_by.as_deref().context("no visitor was served")?)?;
    let stored: BTreeSet<u32> = shop.entries(holder)?.lines().map(str::parse).collect::<Result<_, _>>()?;
    let (lost, down) = (visitors.acknowledged.difference(&stored).count(), VISIT_EVERY * visitors.failed);
    let (served, rebuilds) =
        (visitors.acknowledged.len(), summary.matches("is ready. The old machine").count());
    println!(
        "{served} visits were served, and {} failed: {down:?} without service. {lost} acknowledged writes are lost. \
         {rebuilds} servers were rebuilt. The report is in {}",
        visitors.failed,
        report.display()
    );
    ensure!(lost == 0 && down <= DOWN_MAX && rebuilds == REBUILDS, "the goal is missed");
    Ok(())
}

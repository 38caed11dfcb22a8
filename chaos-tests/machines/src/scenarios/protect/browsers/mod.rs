//! How long Chromium and Firefox wait after a planned move and after a loss of power, for each kind of connection.
//!
//! Each kind has a name and a certificate of its own, so that a browser shares no connection between them. Their records are the worst
//! that a resolver can have: the old holder comes first, and a lost one stays for a whole TTL.

mod desk;

use super::{HOLDER, PROTECT, Scene, cases, provider};
use crate::host::{bash, output_of};
use crate::image::Image;
use crate::laptop::{self, HOST, Laptop};
use crate::machine::Shell;
use crate::world::World;
use anyhow::ensure;
use desk::{BROWSERS, Desk, KINDS, Waits};
use std::time::Instant;

pub(crate) const IMAGES: &[Image] =
    &[laptop::IMAGE, crate::sites::SHOP.image, cases::EMPTY_FOR_SHOP, crate::image::SERVER, desk::IMAGE];

const FUNCTIONS: &str = include_str!("names.sh");
const FILTER_ICMP: &str =
    "nft 'add table inet filter; add chain inet filter pass { type filter hook forward priority 0; }
    add rule inet filter pass icmp type destination-unreachable drop'";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Address {
    Domain,
    FloatingIp,
}

pub(crate) fn play(world: &mut World, address: Address) -> anyhow::Result<()> {
    let laptop = &protect(world, address)?;
    let desk = Desk::boot(world, laptop)?;
    let mut columns = vec![("after a move", after_move(laptop, &desk)?)];
    if address == Address::Domain {
        output_of(&mut bash(FILTER_ICMP))?;
        columns.push(("the same without ICMP", after_move(laptop, &desk)?));
        output_of(&mut bash("nft delete table inet filter"))?;
    }
    desk.open_connections()?;
    println!("web1 loses power");
    let begun = Instant::now();
    world.machine("web1")?.lose_power()?;
    desk.begin_visits()?;
    call(&laptop.shell, "forget_web1_later")?;
    laptop.wait_until_served_by("web2")?;
    println!("web2 serves after {:.1?}", begun.elapsed());
    columns.push(("from a loss of power on", desk.finish_visits()?));
    print_table(&columns);
    ensure!(!columns.iter().any(|(_, waits)| waits.has_given_up()), "a browser has got no page");
    Ok(())
}

fn protect(world: &mut World, address: Address) -> anyhow::Result<Laptop> {
    let Scene { laptop, web1, mut visitor, case, .. } = Scene::boot(world, &cases::SHOP_BEHIND_NGINX)?;
    call(&web1, "offer_http3")?;
    let (flags, addresses) = match address {
        Address::Domain => (String::new(), "10.90.2.2 10.90.3.2"),
        Address::FloatingIp => (provider::start(&laptop)?, provider::FLOATING_IP),
    };
    laptop.enter(&format!("{PROTECT} {flags}"))?;
    visitor.wait_until_served()?;
    visitor.report("during `stead protect`");
    visitor.check_writes(case.site, &web1)?;
    laptop.wait_for(&format!("[ \"$(dig +short {HOST} | sort | xargs)\" = '{addresses}' ]"))?;
    call(&laptop.shell, &format!("add_names {addresses}"))?;
    laptop.wait_for("stead sync --yes")?;
    laptop.shell.run("ssh web2 systemctl reload nginx")?;
    Ok(laptop)
}

/// The visits begin once web2 serves, so all of their wait is the browser's.
fn after_move(laptop: &Laptop, desk: &Desk) -> anyhow::Result<Waits> {
    desk.open_connections()?;
    move_to(laptop, "web2")?;
    desk.begin_visits()?;
    let waits = desk.finish_visits()?;
    move_to(laptop, "web1")?;
    laptop.wait_for_status("/databases/0/state", "protected")?;
    Ok(waits)
}

fn move_to(laptop: &Laptop, server: &str) -> anyhow::Result<()> {
    laptop.wait_for(&format!("stead move www --to {server}"))?;
    laptop.wait_for_status(HOLDER, server)?;
    laptop.wait_until_served_by(server)
}

fn call(shell: &Shell, function: &str) -> anyhow::Result<()> {
    shell
        .run(&format!("kinds='{}'\n{FUNCTIONS}\n{function}", KINDS.map(|(name, _)| name).join(" ")))
        .map(drop)
}

fn print_table(columns: &[(&str, Waits)]) {
    let titles = Vec::from_iter(columns.iter().map(|(title, _)| *title));
    println!("\n| seconds of {} | {} |", BROWSERS.join(" and "), titles.join(" | "));
    println!("|---|{}", "---|".repeat(columns.len()));
    for (kind, title) in KINDS {
        let cells = columns
            .iter()
            .map(|(_, waits)| BROWSERS.map(|browser| waits.of(browser, kind).unwrap_or("?")).join(", "));
        println!("| {title} | {} |", Vec::from_iter(cells).join(" | "));
    }
}

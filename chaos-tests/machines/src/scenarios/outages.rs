//! The operator hears of an outage, and reads afterwards how long it was.

use super::data::{protect_data, wait_until_protected};
use super::{DEPLOY, HOLDER, SERVERS};
use crate::host::until;
use crate::laptop::{Laptop, PATIENCE_SECONDS};
use crate::sites::{SHOP, WORDPRESS};
use crate::visitor::{Habit, Visitor};
use crate::world::World;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::thread;
use std::time::Duration;

/// How long the operator needs to mend what fails on all servers.
const REPAIR: Duration = Duration::from_secs(25);
const START_PHP: &str = "systemctl start $(basename /usr/lib/systemd/system/php*-fpm.service)";

const NOTIFY: &str = "[notify.monitor]\nping = 'http://10.90.1.2:8000/ping'\nevery = '5s'\n\n[notify.phone]\nwebhook = 'http://10.90.1.2:8000/phone'\n";
/// Appends each request to the file `requests`.
const RECEIVER: &str = r#"
    use IO::Socket::INET;
    my $server = IO::Socket::INET->new(LocalPort => 8000, Listen => 9, ReuseAddr => 1);
    while (my $client = $server->accept) {
        print $client "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
        my @lines = <$client>;
        open my $file, ">>", "/root/requests";
        print $file @lines, "\n";
    }"#;

/// Causes an outage, and ends it.
type Outage = fn(&mut World, &Laptop) -> anyhow::Result<()>;

pub(super) fn count_downtime(world: &mut World) -> anyhow::Result<()> {
    let (laptop, _) = WORDPRESS.boot(world)?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    protect_data(world, &laptop, &WORDPRESS)?;
    let mut visitor = Visitor::with_habit(&laptop, &WORDPRESS, Habit::ReadsImpatiently);
    visitor.wait_until_served()?;
    let (mut seen_before, mut reported_before) = (visitor.downtime(), reported_downtime(&laptop)?);
    let (seen_at_start, reported_at_start) = (seen_before, reported_before);
    let outages: [(&str, Outage); 5] = [
        ("PHP stops on the holder", stop_php_on_holder),
        ("the holder loses power", cut_power),
        ("PHP stops everywhere", |_, laptop| {
            on_both(laptop, "systemctl stop \"php*-fpm.service\"", START_PHP)
        }),
        ("the web server is broken everywhere", |_, laptop| {
            let broken = "/etc/nginx/conf.d/broken.conf";
            on_both(
                laptop,
                &format!("echo oops > {broken}; systemctl stop nginx"),
                &format!("rm {broken}; systemctl reset-failed; systemctl start nginx"),
            )
        }),
        ("all servers reboot", |world, _| {
            SERVERS.iter().try_for_each(|server| world.machine(server)?.begin_shutdown())?;
            SERVERS.iter().try_for_each(|server| world.machine(server)?.wait_until_off())?;
            SERVERS.iter().try_for_each(|server| world.machine(server)?.boot())
        }),
    ];
    for (name, cause) in outages {
        cause(world, &laptop)?;
        visitor.wait_until_served()?;
        wait_until_protected(&laptop)?;
        visitor.wait_until_served()?;
        let (seen, reported) = (visitor.downtime(), reported_downtime(&laptop)?);
        println!(
            "{name}: {:.1?} for the visitor, {:.1?} in the report",
            seen - seen_before,
            reported.saturating_sub(reported_before)
        );
        (seen_before, reported_before) = (seen, reported);
    }
    laptop.try_to_enter("stead report --since 1h")?;
    let (seen, reported) = (seen_before - seen_at_start, reported_before.saturating_sub(reported_at_start));
    println!("in all: {seen:.1?} for the visitor, {reported:.1?} in the report");
    ensure!(
        seen.abs_diff(reported) <= (seen / 5).max(Duration::from_secs(2)),
        "the report's downtime is not the visitor's"
    );
    Ok(())
}

/// The example's health check is satisfied by nginx's redirect, so only the pages show this.
fn stop_php_on_holder(world: &mut World, laptop: &Laptop) -> anyhow::Result<()> {
    let web1 = world.machine("web1")?.shell()?;
    web1.run("systemctl stop 'php*-fpm.service'")?;
    laptop.wait_for_status(HOLDER, "web2")?;
    print!("{}", laptop.wait_for("stead why www | grep 'status 502'")?);
    web1.run(START_PHP).map(drop)
}

fn cut_power(world: &mut World, laptop: &Laptop) -> anyhow::Result<()> {
    world.machine("web2")?.lose_power()?;
    laptop.wait_for_status(HOLDER, "web1")?;
    world.machine("web2")?.boot()
}

fn on_both(laptop: &Laptop, fault: &str, repair: &str) -> anyhow::Result<()> {
    let run = |script: &str| laptop.shell.run(&format!("ssh web2 '{script}'; ssh web1 '{script}'"));
    run(fault)?;
    thread::sleep(REPAIR);
    run(repair).map(drop)
}

fn reported_downtime(laptop: &Laptop) -> anyhow::Result<Duration> {
    let report: Value =
        serde_json::from_str(&laptop.shell.run("stead report --since 1h --json || [ $? = 3 ]")?)?;
    let ms = report.pointer("/endpoints/0/unserved_ms").and_then(Value::as_u64);
    ms.map(Duration::from_millis).context("the report has no downtime")
}

/// On port 8000, into the file `requests`.
pub(super) fn listen_for_notifications(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.shell.write("receiver.pl", RECEIVER)?;
    laptop.shell.run("perl -c receiver.pl; systemd-run perl /root/receiver.pl").map(drop)
}

pub(super) fn raise_alarms(world: &mut World) -> anyhow::Result<()> {
    let (laptop, _visitor) = SHOP.boot(world)?;
    listen_for_notifications(&laptop)?;
    laptop.write_site()?;
    laptop.extend_site(NOTIFY)?;
    laptop.enter(DEPLOY)?;
    let pings = || laptop.shell.run("grep -c '^GET /ping' requests");
    let wait_for_ping = || {
        let before = pings().unwrap_or_default();
        until("a ping arrives", PATIENCE_SECONDS, || {
            pings().and_then(|now| (now != before).then_some(()).context("none has"))
        })
    };
    let wait_for_message =
        |words: &str| laptop.wait_for(&format!("grep '{words}' requests")).map(|message| print!("{message}"));
    wait_for_ping()?;

    println!("the application stops on both servers, behind a healthy web server");
    laptop.shell.run("ssh web2 systemctl stop shop; ssh web1 systemctl stop shop")?;
    laptop.wait_for("{ stead status --all || true; } | grep 'web1 fails'")?;
    let before = pings()?;
    wait_for_message("visitors of www get errors")?;
    ensure!(
        pings()? == before && laptop.status(HOLDER)? == "web1",
        "a failing site was moved, or was said to work"
    );
    laptop.shell.run("ssh web1 systemctl start shop; ssh web2 systemctl start shop")?;
    wait_for_ping()?;

    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    wait_for_ping()?;
    println!("tiny loses power too");
    world.machine("tiny")?.lose_power()?;
    laptop.wait_for_status("/endpoints/0/serving", "[]")?;
    let before = pings()?;
    wait_for_message("web2 has no majority")?;
    ensure!(pings()? == before, "the monitor is pinged although the site is offline");
    Ok(())
}

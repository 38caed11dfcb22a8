//! PostgreSQL through the relay, beside a direct connection to the same primary with the same synchronous copy.

use std::time::Instant;

use anyhow::Result;
use stead_deploy::lab::Family;
use stead_lab::lab::database::compare::{DIRECT, commits_per_second};
use stead_lab::lab::database::{APPLICATION, DatabaseLab, Part};

use super::files::{begin, footprint};
use super::{Bench, network};
use crate::forwarding::speed::percentile;

const ROUNDS: usize = 5;
const SESSIONS_PER_SERVER: u32 = 1_000;
/// Also lets the third server connect directly, and makes a login cheap.
const SETTINGS: &str = r#"
printf '%s\n' max_connections=2100 "listen_addresses='*'" >> "$PGDATA/postgresql.conf"
sed -i '1i host all shop all md5' "$PGDATA/pg_hba.conf"
pg_ctl restart --log "$PGDATA.log"
psql -c "set password_encryption = md5; alter role shop password 'secret'""#;

pub(super) fn measure(bench: &mut Bench<'_>) -> Result<()> {
    let mut lab = begin(bench)?;
    lab.server(0)?.shell(SETTINGS)?;
    lab.apply_steady()?;
    lab.until_protected()?;
    compare(bench, &mut lab, "on the primary's server", 0, DIRECT)?;
    network::remove_first(&mut lab.mesh, 20)?;
    let address = lab.mesh.lab.address(Family::Ip4, lab.mesh.player(0)?.place);
    compare(bench, &mut lab, "at 20 ms", 2, &DIRECT.replace("127.0.0.1", &address.to_string()))?;
    hold_sessions(bench, &mut lab)?;
    lab.end()
}

/// The two paths take turns, and each figure is a median.
fn compare(
    bench: &mut Bench<'_>,
    lab: &mut DatabaseLab,
    place: &str,
    server: usize,
    direct: &str,
) -> Result<()> {
    type Measure = fn(&mut DatabaseLab, usize, &str) -> Result<f64>;
    let commits: Measure = |lab, server, conninfo| commits_per_second(lab, server, conninfo, 1, 2);
    for (what, measure) in [("commits a second", commits), ("Mbit/s of a large result", download_mbit_s)] {
        let (mut relayed, mut plain) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            relayed.push(measure(lab, server, APPLICATION)?);
            plain.push(measure(lab, server, direct)?);
        }
        let row = format!("{what} through the relay, {place}");
        bench.set(&row, format!("{:.0}", percentile(relayed, 50)));
        bench.set_rival(&row, || Ok(format!("direct: {:.0}", percentile(plain, 50))))?;
    }
    Ok(())
}

/// Of 100 MB, with the time for the login.
fn download_mbit_s(lab: &mut DatabaseLab, server: usize, conninfo: &str) -> Result<f64> {
    let (query, begun) =
        ("copy (select repeat('x', 999) from generate_series(1, 100000)) to stdout", Instant::now());
    lab.server(server)?.shell(&format!("psql '{conninfo}' -c \"{query}\" > /dev/null"))?;
    Ok(800.0 / begun.elapsed().as_secs_f64())
}

/// Half of them are local, and half come from the third server.
fn hold_sessions(bench: &mut Bench<'_>, lab: &mut DatabaseLab) -> Result<()> {
    // Each client waits until all are connected.
    let script = format!(
        "ulimit -n $(ulimit -Hn); printf '%s\\n' 'select 1;' '\\sleep 8 s' 'select 1;' |
        pgbench --no-vacuum --file - --transactions 1 --client {SESSIONS_PER_SERVER} --jobs 100 '{APPLICATION}' > /dev/null"
    );
    let mut clients = [lab.server(0)?.command(&script)?.spawn()?, lab.server(2)?.command(&script)?.spawn()?];
    let begun = Instant::now();
    let count = "select count(*) from pg_stat_activity where usename = 'shop'";
    lab.until("all sessions are open", |lab| {
        Ok((lab.sql(0, count)?.parse::<u32>()? >= 2 * SESSIONS_PER_SERVER).then_some(()))
    })?;
    let took = begun.elapsed();
    for client in &mut clients {
        anyhow::ensure!(client.wait()?.success(), "a session has failed");
    }
    let megabytes = footprint(lab, Part::Relay)?.rss_kib_max / 1_000.0;
    bench.set(
        "2,000 sessions: open after; the relay's memory at most",
        format!("{took:.1?}; {megabytes:.0} MB"),
    );
    Ok(())
}

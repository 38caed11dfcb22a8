//! The database scene: a client counts in a real PostgreSQL while the primary's server is lost.
//!
//! **Invariant.** Each increment returns the new count, so one that was acknowledged and lost would show twice.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use stead_deploy::lab::{now, process::Process};
use stead_proto::admin::Answer;
use stead_proto::command::Outcome;
use stead_proto::features::database::spec::{Alone, DatabaseSpec, Installation};
use stead_proto::id::Name;
use stead_proto::order::Act;

use super::lab_mesh::{LabMesh, LabMeshSpec};
use super::scenes::{Scene, SceneResult};
use super::timeline::Timeline;

const TIMEOUT: Duration = Duration::from_secs(60);
const DATA: &str = "/run/database/main";
const APPLICATION: &str = "host=127.0.0.1 port=6432 user=shop password=demo dbname=postgres";
/// Increments before the fault, and after it.
const COUNTS: usize = 25;

/// The first process of a server, in a PID namespace. Everything ends with it, and its data is only in memory.
/// It gets the agent's program and settings, PostgreSQL's programs, and the data directory if it should make one.
const BOOT: &str = r#"
cd /
mount -t tmpfs tmpfs /dev/shm
mkdir /run/database /run/postgresql
mount -t tmpfs -o mode=755 tmpfs /run/database
chown postgres: /run/database /run/postgresql
[ -z "$4" ] || PATH=$3:$PATH PGDATA=$4 PGHOST=/run/postgresql setpriv --reuid=postgres --regid=postgres --clear-groups sh -ec "
    initdb --no-sync --wal-segsize=1 --auth-local=peer --auth-host=scram-sha-256 --locale=C
    pg_ctl start --log /run/database/log
    psql -c \"create role shop login password 'demo'; create table counter as select 0 as n; grant all on counter to shop\""
"$1" agent --config "$2"
exit"#;

/// The directory with the programs of Debian's newest PostgreSQL.
pub(super) fn programs() -> Option<String> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let servers = versions.filter(|entry| entry.path().join("bin/initdb").exists());
    let newest: u16 = servers.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).max()?;
    Some(format!("/usr/lib/postgresql/{newest}/bin"))
}

pub(super) fn play(spec: &LabMeshSpec, programs: &str, timeline: &mut Timeline) -> anyhow::Result<()> {
    timeline.print("starting 3 servers: one with PostgreSQL, one that gets a copy, and one with a client");
    let spec = LabMeshSpec { nodes: 3, directory: spec.directory.join("database"), ..spec.clone() };
    std::fs::create_dir(&spec.directory)?;
    let mut mesh = LabMesh::launch(&spec)?;
    // An agent that has joined can be restarted.
    mesh.change_site(|_| ())?;
    let mut servers = Vec::new();
    for (i, data) in [DATA, ""].into_iter().enumerate() {
        servers.push(boot(&mut mesh, i, &spec.program, [programs, data])?);
    }
    adopt(&mut mesh, programs)?;
    let (network, (sender, counts)) =
        (mesh.lab.namespace(mesh.player(2)?.place)?.try_clone()?, mpsc::channel());
    let mut psql = Command::new(Path::new(programs).join("psql"));
    psql.args(["-XwqAt", APPLICATION, "-c", "update counter set n = n + 1 returning n"]).stdin(Stdio::null());
    // It ends with the receiver. A failed increment is sent as `None`.
    std::thread::spawn(move || {
        let mut count = || String::from_utf8(psql.output().ok()?.stdout).ok()?.trim().parse::<u64>().ok();
        network.run(|| while sender.send(count().map(|rows| (rows, now()))).is_ok() {})
    });
    let take = || {
        let end = std::time::Instant::now() + TIMEOUT;
        let all = counts.iter().take_while(|_| std::time::Instant::now() < end);
        Some(Vec::from_iter(all.flatten().take(COUNTS)))
            .filter(|all| all.len() == COUNTS)
            .context("the database does not count")
    };
    let scene = Scene::PrimaryLost;
    timeline.announce(scene)?;
    let mut all = Vec::from_iter(counts.try_iter().flatten());
    all.extend(take()?);
    mesh.set_partitioned(0, true)?;
    servers.first_mut().context("there is no server")?.kill_9()?;
    all.extend(take()?);
    let pairs = || all.iter().zip(all.iter().skip(1));
    ensure!(pairs().all(|((one, _), (next, _))| one < next), "an acknowledged count was lost: {all:?}");
    let ((last, since), (next, until)) =
        pairs().max_by_key(|((_, one), (_, next))| next.since(*one)).context("no count")?;
    timeline.print(&format!(
        "  ├ the counter was at {last}, and goes on with {next}: no acknowledged commit is lost"
    ));
    let [from, to] = ["a", "b"].map(String::from);
    timeline.played(SceneResult {
        scene,
        who: from.clone(),
        from,
        to,
        outage: Some(until.since(*since)),
        goal: scene.goal(),
    });
    Ok(())
}

/// Restarts an agent under [`BOOT`].
fn boot(
    mesh: &mut LabMesh,
    i: usize,
    program: &Path,
    [programs, data]: [&str; 2],
) -> anyhow::Result<Process> {
    drop(mesh.stop_agent_alone(i)?);
    let node = mesh.player(i)?;
    let (program, settings) =
        (program.to_string_lossy(), node.directory().join("agent.toml").display().to_string());
    let unshare = ["unshare", "--pid", "--ipc", "--kill-child", "--mount-proc", "sh", "-ec", BOOT, "init"];
    let argv = [&unshare[..], &[&program, &settings, programs, data]].concat();
    Ok(Process::start(mesh.lab.namespace(node.place)?, &argv, &[], &node.directory().join("agent.log"))?)
}

/// Returns once a has the primary and the endpoint, and b a synchronous copy.
fn adopt(mesh: &mut LabMesh, programs: &str) -> anyhow::Result<()> {
    let (name, on): (Name, Vec<Name>) = ("main".parse()?, vec!["a".parse()?, "b".parse()?]);
    let installation = Installation::Directory { data: DATA.into(), programs: programs.into() };
    let spec = DatabaseSpec {
        waits_for_primary: false,
        on,
        installation,
        port: 6_432,
        alone: Alone::Write,
        patience_ms: 2_000,
        endpoint: Some("www".parse()?),
        is_direct: false,
    };
    mesh.until("every server has joined", TIMEOUT, super::scenes::all_joined)?;
    // It is refused until the others know that a is back.
    let order = Act::Move { endpoint: "www".parse()?, to: mesh.player(0)?.id };
    mesh.until("the endpoint is moved", TIMEOUT, |mesh| {
        let answer = mesh.order(mesh.leader()?, order.clone());
        let is_done = matches!(answer, Ok(Answer::Committed { outcome: Outcome::Done, .. }));
        (is_done || mesh.holder() == Some(0)).then_some(())
    })?;
    mesh.until("a serves", TIMEOUT, |mesh| mesh.holder().filter(|holder| *holder == 0))?;
    mesh.change_site(|site| drop(site.databases.insert(name.clone(), spec)))?;
    mesh.until("the copy is synchronous", TIMEOUT, |mesh| {
        mesh.status(2)
            .ok()?
            .state
            .databases
            .remove(&name)
            .filter(|record| !record.synced.is_empty())
            .map(drop)
    })
}

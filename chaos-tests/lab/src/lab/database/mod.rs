//! A mesh with a real PostgreSQL or MariaDB: the database is on the servers a and b, and c has only a relay.
//!
//! Each server is a PID namespace, whose first process restarts the agent as systemd would. So a server dies as a
//! whole, and no database outlives the lab.

pub mod backup;
pub mod checker;
pub mod compare;
mod container;
mod engine;
pub mod fault;
pub mod first_copy;
mod server;
pub mod wiki;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_proto::admin::{Answer, Status};
use stead_proto::command::Outcome;
use stead_proto::features::database::spec::{Alone, DatabaseSpec, Engine, Installation};
use stead_proto::features::database::{Record, Stage};
use stead_proto::id::Name;
use stead_proto::order::Act;

pub(crate) use engine::programs;
pub use engine::{APPLICATION, MARIADB_APPLICATION};
pub use server::{DATA, Disks, Part, Server};

pub const TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub struct DatabaseLab {
    pub servers: Vec<Server>,
    pub mesh: LabMesh,
    pub name: Name,
    pub engine: Engine,
    directory: PathBuf,
    program: PathBuf,
    installation: Installation,
    /// Dropped after the servers.
    cgroups: Option<container::Cgroups>,
}

impl DatabaseLab {
    /// Starts the mesh, and a database on a that the site does not know yet.
    pub fn begin(program: &Path, engine: Engine, disks: Disks) -> anyhow::Result<Self> {
        let programs = engine::programs(engine)?;
        let installation = match engine {
            Engine::Postgres => Installation::Directory { data: DATA.into(), programs: programs.clone() },
            Engine::MariaDb => Installation::Unit("mariadb.service".into()),
        };
        Self::begin_with(program, installation, &programs, disks)
    }

    /// The same with Oracle's MySQL, whose programs are in `programs`.
    pub fn begin_mysql(program: &Path, programs: &str, disks: Disks) -> anyhow::Result<Self> {
        Self::begin_with(program, Installation::MySql, programs, disks)
    }

    fn begin_with(
        program: &Path,
        installation: Installation,
        programs: &str,
        disks: Disks,
    ) -> anyhow::Result<Self> {
        let (engine, dialect) = (installation.engine(), engine::dialect(&installation));
        let directory = scratch(&std::env::temp_dir())?;
        let (program, family) = (program.to_owned(), Family::Ip4);
        let spec = LabMeshSpec {
            nodes: 3,
            lease_ms: 350,
            program,
            directory: directory.clone(),
            gate: None,
            family,
            judges: true,
        };
        let mut mesh = LabMesh::launch(&spec)?;
        std::fs::set_permissions(&directory, std::fs::Permissions::from_mode(0o755))?;
        mesh.change_site(|_| ())?;
        let mut servers = Vec::new();
        for i in 0..mesh.players.len() {
            drop(mesh.stop_agent_alone(i)?);
            servers.push(Server::start(&mesh, i, &spec.program, dialect, programs, disks)?);
        }
        let mut lab = Self {
            servers,
            mesh,
            name: "main".parse()?,
            engine,
            directory,
            program: spec.program,
            installation,
            cgroups: None,
        };
        lab.until("the first server runs", |lab| lab.server(0)?.shell("true").map(Some))?;
        lab.server(0)?.shell(dialect.create)?;
        Ok(lab)
    }

    /// Stops the mesh and deletes its files.
    pub fn end(self) -> anyhow::Result<()> {
        drop((self.servers, self.mesh));
        Ok(std::fs::remove_dir_all(self.directory)?)
    }

    /// Adds the database to the site.
    pub fn apply(&mut self, alone: Alone) -> anyhow::Result<()> {
        self.apply_with(alone, 2_000, Some("www".parse()?))
    }

    /// The same with a primary that stays where it is, also on a slow machine.
    pub fn apply_steady(&mut self) -> anyhow::Result<()> {
        self.apply_with(Alone::Write, 60_000, None)
    }

    fn apply_with(&mut self, alone: Alone, patience_ms: u32, endpoint: Option<Name>) -> anyhow::Result<()> {
        let spec = DatabaseSpec {
            waits_for_primary: false,
            on: vec!["a".parse()?, "b".parse()?],
            installation: self.installation.clone(),
            port: 6_432,
            alone,
            patience_ms,
            endpoint,
            is_direct: false,
        };
        self.until("the site is changed", |lab| {
            let name = lab.name.clone();
            lab.mesh.change_site(|site| drop(site.databases.insert(name, spec.clone()))).map(Some)
        })
    }

    pub fn server(&mut self, i: usize) -> anyhow::Result<&mut Server> {
        self.servers.get_mut(i).context("there is no such server")
    }

    /// Waits until one server serves the database and the other could take over. Returns them in that order.
    pub fn until_protected(&mut self) -> anyhow::Result<[usize; 2]> {
        self.until("the database has a synchronous copy", |lab| {
            let (status, record) = lab.record()?;
            let has = |i: usize, stage| {
                let seen = lab.mesh.status(i).ok().and_then(|status| status.own.database(&lab.name).cloned());
                seen.is_some_and(|seen| {
                    seen.stage == stage && seen.revision == record.revision && seen.problem.is_none()
                })
            };
            let order = if status.state.name_of(record.primary) == "a" { [0, 1] } else { [1, 0] };
            let [primary, copy] = order;
            Ok((!record.synced.is_empty() && has(primary, Stage::Primary) && has(copy, Stage::Following))
                .then_some(order))
        })
    }

    /// Moves the endpoint, and waits until the database has followed it and is protected again.
    pub fn move_to(&mut self, server: usize) -> anyhow::Result<()> {
        // The database follows only a change of the holder.
        for holder in [self.until_protected()?[0], server] {
            let to = self.mesh.player(holder)?.id;
            self.order(&Act::Move { endpoint: "www".parse()?, to })?;
            self.until("the endpoint has moved", |lab| Ok(lab.mesh.holder().filter(|node| *node == holder)))?;
            self.until("the database has followed", |lab| {
                Ok((lab.until_protected()?[0] == holder).then_some(()))
            })?;
        }
        Ok(())
    }

    /// The server that the log names.
    pub fn primary(&self) -> anyhow::Result<usize> {
        let (_, record) = self.record()?;
        self.mesh.players.iter().position(|node| node.id == record.primary).context("the primary is unknown")
    }

    /// The leader's status, and the record in it.
    pub fn record(&self) -> anyhow::Result<(Status, Record)> {
        let status = self.mesh.status(self.mesh.leader().context("no node leads")?)?;
        let record = status.state.databases.get(&self.name).context("the database is not adopted")?.clone();
        Ok((status, record))
    }

    pub fn order(&mut self, act: &Act) -> anyhow::Result<()> {
        self.until("the mesh takes a command", |lab| {
            let answer = lab.mesh.order(lab.mesh.leader().context("no node leads")?, act.clone())?;
            ensure!(matches!(answer, Answer::Committed { outcome: Outcome::Done, .. }), "{answer:?}");
            Ok(Some(()))
        })
    }

    /// As the superuser, past the relay.
    pub fn sql(&mut self, server: usize, sql: &str) -> anyhow::Result<String> {
        let client = engine::dialect(&self.installation).client;
        if let Installation::Container(name) = self.installation.clone() {
            return self
                .server(server)?
                .shell_as("root", &format!("docker exec -u postgres {name} {client} \"{sql}\""));
        }
        self.server(server)?.shell(&format!("{client} \"{sql}\""))
    }

    /// Puts a shell script in the place of a program, until that server restarts.
    pub fn replace_program(&mut self, server: usize, name: &str, script: &str) -> anyhow::Result<()> {
        let install = format!(
            "file=$(mktemp -p /run/backups); chmod 755 $file; cat > $file << 'END'\n#!/bin/sh\n{script}\nEND\n\
             mount --bind $file \"$(command -v {name})\""
        );
        self.until("a program is replaced", |lab| {
            lab.server(server)?.shell_as("root", &install).map(|_| Some(()))
        })
    }

    /// Runs a command as the operator. If it fails, the error is what it has printed.
    pub fn stead(&mut self, arguments: &str) -> anyhow::Result<String> {
        let mut command = Command::new(&self.program);
        command.arg("--context").arg(self.mesh.directory.join("operator/mesh.toml"));
        command.args(arguments.split(' ')).stdin(Stdio::null());
        let output = self.server(2)?.network.run(|| command.output())??;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "{text}");
        Ok(text)
    }

    pub fn until_status_says(&mut self, text: &str) -> anyhow::Result<()> {
        self.until(text, |lab| {
            let status = lab.stead("status --all").unwrap_or_else(|error| error.to_string());
            ensure!(status.contains(text), "{status}");
            Ok(Some(()))
        })
    }

    /// Polls until `look` returns a value. Its errors count as none.
    pub fn until<T>(
        &mut self,
        what: &str,
        mut look: impl FnMut(&mut Self) -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let last = match look(self) {
                Ok(Some(found)) => return Ok(found),
                other => other.err(),
            };
            ensure!(Instant::now() < end, "timed out waiting until {what}: {last:?}\n{}", self.mesh.logs());
            std::thread::sleep(Duration::from_millis(30));
        }
    }
}

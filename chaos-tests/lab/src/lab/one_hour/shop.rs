//! The shop's servers as the operator deploys them, and the providers that rent and power off machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stead_deploy::lab::{LabHost, Topology};
use stead_proto::dns::Dns;
use stead_proto::features::database::spec::Engine;

use crate::fakes::pebble::Pebble;
use crate::lab::database::{self, APPLICATION};
use crate::lab::deploy_walk::{Hosts, place};
use crate::name_servers::{Kind, NameServer, access};

pub(super) const NAME_SERVER: LabHost = LabHost::Node(10);
pub(super) const NGINX: &str = include_str!("nginx.conf");
/// The first four are named like their nodes. The others can be rented.
const MACHINES: [&str; 10] = ["web1", "web2", "web3", "tiny", "new1", "new2", "new3", "new4", "new5", "new6"];
const SERVERS: std::ops::Range<usize> = 0..3;
const WITNESS: usize = 3;
const SCRIPTS: [(&str, &str); 3] = [
    ("setup.sh", include_str!("setup.sh")),
    ("shop.py", include_str!("shop.py")),
    ("provider.sh", include_str!("provider.sh")),
];
const READY_WITHIN: Duration = Duration::from_secs(180);

pub(super) struct Shop {
    pub(super) hosts: Hosts,
    pub(super) dns: Dns,
    /// The node for which each machine was rented.
    nodes: BTreeMap<usize, String>,
    off: BTreeSet<usize>,
    /// The names of the providers' orders that were carried out.
    done: BTreeSet<String>,
    _services: (NameServer, Pebble),
}

impl Shop {
    /// Certificates are due after two thirds of `lasts`, and would expire before its end.
    pub(super) fn deploy(program: &Path, directory: &Path, lasts: Duration) -> anyhow::Result<Self> {
        for (path, package) in [
            ("/usr/sbin/nginx", "nginx"),
            ("/usr/bin/curl", "curl"),
            ("/usr/lib/python3/dist-packages/psycopg2", "python3-psycopg2"),
        ] {
            ensure!(Path::new(path).exists(), "{path} is missing: apt-get install {package}");
        }
        let postgres = database::programs(Engine::Postgres)?;
        fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
        fs::copy(program, directory.join("stead"))?;
        let mut hosts =
            Hosts::start_in(Topology::of(11).routed(), &directory.join("stead"), directory, &MACHINES)?;
        hosts.end_sample_sites();
        ["names", "orders", "nginx"].iter().try_for_each(|name| fs::create_dir(directory.join(name)))?;
        let (outside, at) = (hosts.lab.namespace(NAME_SERVER)?, IpAddr::from(hosts.lab.ip4(NAME_SERVER)));
        let bind = NameServer::primary(Kind::Bind, outside, &directory.join("names"), &[at], "")?;
        let ca = Pebble::start(outside, &directory.join("ca"), at, 14_000, lasts.as_secs())?;
        fs::write(directory.join("issuer.pem"), ca.issuing_root()?)?;
        let words = [("@NAMES@", at.to_string()), ("@CA@", ca.url.clone()), ("@POSTGRES@", postgres.clone())];
        let site = words
            .iter()
            .fold(include_str!("site.toml").to_owned(), |text, (word, value)| text.replace(word, value));
        let shop = Self {
            dns: access(at, &directory.join("names"))?,
            nodes: MACHINES.into_iter().map(Into::into).enumerate().take(WITNESS + 1).collect(),
            hosts,
            off: BTreeSet::new(),
            done: BTreeSet::new(),
            _services: (bind, ca),
        };
        shop.install(&postgres)?;
        shop.apply(&site).map(|()| shop)
    }

    /// What the operator has before he knows stead, on three servers.
    fn install(&self, postgres: &str) -> anyhow::Result<()> {
        SCRIPTS
            .iter()
            .chain(&[("nginx/shop.conf", NGINX)])
            .try_for_each(|(name, text)| self.write(name, text))?;
        for (machine, name) in MACHINES.iter().enumerate() {
            self.on(machine, &format!("printf {name} > /etc/machine"))?;
        }
        let setup = format!("sh -e {}/setup.sh", self.hosts.directory.display());
        SERVERS.into_iter().try_for_each(|machine| self.on(machine, &setup))?;
        let create = format!(
            "export PATH={postgres}:/usr/bin PGDATA=/var/lib/postgresql/main\n\
             initdb --auth-local=peer --auth-host=scram-sha-256 --wal-segsize=1\n\
             echo shared_buffers=16MB >> $PGDATA/postgresql.conf\n\
             pg_ctl start --log $PGDATA.log\n\
             psql -c \"create role shop login password 'secret'; create table entries (number int); alter table entries owner to shop\""
        );
        self.write("create.sh", &create)?;
        self.on(
            0,
            &format!("cd /; runuser -u postgres -- sh -e {}/create.sh", self.hosts.directory.display()),
        )
    }

    fn apply(&self, site: &str) -> anyhow::Result<()> {
        let parts = Vec::from_iter(site.split("# ---"));
        let write_parts = |count| {
            let services = if count == parts.len() { r#"["web", "nginx"]"# } else { r#"["web"]"# };
            self.write(
                "site.toml",
                &parts.get(..count).unwrap_or_default().concat().replace(r#"["web"]"#, services),
            )
        };
        write_parts(1)?;
        let deploy = "deploy web1 web2 web3 --witness tiny --site site.toml --yes --uplink eth0 --ssh";
        let deployed =
            self.hosts.stead(&Vec::from_iter(deploy.split(' ').chain([self.hosts.ssh.as_str()])))?;
        ensure!(deployed.status.success(), "{deployed:?}");
        let (token, directory) = (&self.dns.token_file, self.hosts.directory.display());
        self.on(0, &format!("cp /etc/systemd/system/stead.service {directory}"))?;
        SERVERS
            .into_iter()
            .try_for_each(|i| self.on(i, &format!("install -m 600 {token} /etc/stead/dns.token")))?;
        self.on(WITNESS, &format!("install -D -m 600 {token} /etc/stead/for-new-servers/dns.token"))?;
        for (count, sign) in [(2, "protected"), (3, "nginx")] {
            write_parts(count)?;
            self.order("apply site.toml --no-ssh")?;
            self.until_healthy(sign)?;
        }
        println!("{}", self.ask("drill www --within 15s")?);
        self.until_healthy("protected")
    }

    fn until_healthy(&self, sign: &str) -> anyhow::Result<()> {
        let (begun, has_files) = (Instant::now(), "test -e /etc/stead/certificates/www/privkey.pem");
        loop {
            let status = self.order("status").and_then(|said| Ok(said + &self.order("services")?));
            let has_certificates = SERVERS.into_iter().all(|machine| self.on(machine, has_files).is_ok());
            if status.as_ref().is_ok_and(|said| said.contains(sign)) && has_certificates {
                return Ok(());
            }
            ensure!(
                begun.elapsed() < READY_WITHIN,
                "the mesh is not healthy: {status:?}\n{}",
                self.hosts.logs()
            );
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// Carries out the orders that the mesh has given to the providers. Returns a line about each.
    pub(super) fn provide(&mut self) -> anyhow::Result<Vec<String>> {
        let mut news = Vec::new();
        for order in fs::read_dir(self.hosts.directory.join("orders"))? {
            let (path, name) =
                order.map(|file| (file.path(), file.file_name().to_string_lossy().into_owned()))?;
            match *name.split(' ').collect::<Vec<_>>().as_slice() {
                _ if !self.done.insert(name.clone()) => {}
                ["create", node, _] => {
                    let machine = self.nodes.len();
                    self.nodes.insert(machine, node.into());
                    self.on(
                        machine,
                        &format!("sh '{}' > /var/log/cloud-init-output.log 2>&1 &", path.display()),
                    )?;
                    news.push(format!("a machine for {node} boots"));
                }
                ["isolate", node, address] => {
                    let has_address =
                        |i: &usize| place(*i).is_ok_and(|at| self.hosts.lab.ip4(at).to_string() == address);
                    self.power_off(
                        self.nodes
                            .keys()
                            .copied()
                            .find(has_address)
                            .context("no machine has that address")?,
                    )?;
                    news.push(format!("{node} is fenced"));
                }
                _ => anyhow::bail!("unknown order {name:?}"),
            }
        }
        Ok(news)
    }

    pub(super) fn power_off(&mut self, machine: usize) -> anyhow::Result<()> {
        if self.off.insert(machine) { self.hosts.power_off(machine) } else { Ok(()) }
    }

    pub(super) fn machine(&self, name: &str) -> anyhow::Result<usize> {
        MACHINES
            .iter()
            .position(|machine| *machine == name)
            .with_context(|| format!("no machine is named {name:?}"))
    }

    pub(super) fn node_on(&self, machine: usize) -> anyhow::Result<String> {
        self.nodes.get(&machine).cloned().context("that machine is not rented")
    }

    /// The numbers in the database, as the application on this machine gets them.
    pub(super) fn entries(&self, machine: usize) -> anyhow::Result<String> {
        self.hosts.on(name_of(machine)?, &format!("psql '{APPLICATION}' -Atc 'select number from entries'"))
    }

    pub(super) fn on(&self, machine: usize, script: &str) -> anyhow::Result<()> {
        self.hosts.on(name_of(machine)?, script).map(drop)
    }

    /// Writes a file into the lab's directory, which all machines see.
    pub(super) fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let directory = &self.hosts.directory;
        let partial = directory.join("written");
        fs::write(&partial, text.replace("@LAB@", &directory.display().to_string()))?;
        Ok(fs::rename(partial, directory.join(name))?)
    }

    /// Runs a command of the operator that must succeed.
    pub(super) fn order(&self, arguments: &str) -> anyhow::Result<String> {
        self.stead(arguments, &[0])
    }

    /// The same for one that may find a problem.
    pub(super) fn ask(&self, arguments: &str) -> anyhow::Result<String> {
        self.stead(arguments, &[0, 3])
    }

    fn stead(&self, arguments: &str, codes: &[i32]) -> anyhow::Result<String> {
        let output = self.hosts.stead(&Vec::from_iter(arguments.split(' ')))?;
        let [said, complaint] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        ensure!(
            output.status.code().is_some_and(|code| codes.contains(&code)),
            "stead {arguments}: {said}{complaint}"
        );
        Ok(said)
    }
}

fn name_of(machine: usize) -> anyhow::Result<&'static str> {
    MACHINES.get(machine).copied().context("all machines are rented")
}

//! End-to-end tests of `stead deploy` on empty servers with real SSH servers, including failures.

mod domain;
mod hosts;
mod running_site;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
pub use domain::domain_walk;
pub use hosts::Hosts;
pub(crate) use hosts::place;
pub use running_site::running_site_walk;
use serde_json::Value;
use stead_deploy::lab::visitor::{Route, Visitor};
use stead_deploy::lab::{LabHost, outage};
use stead_proto::features::access::authorized_key_options;
use stead_proto::time::Span;
use stead_test_needs::write_program;

/// The servers of a walk; the last one is the witness.
pub const NAMES: [&str; 4] = ["a", "b", "c", "w"];
/// The address of the site.
const ADDRESS: &str = "10.83.0.100";
/// More than the number of ssh commands in a deployment.
const CUTS_MAX: u32 = 400;
/// Ample for the first scan of a restarted agent.
const REPORTED_WITHIN: Duration = Duration::from_secs(120);

const SITE: &str = "[service.web]\ncheck = { http = \"http://127.0.0.1:80/health\" }\n\n[endpoint.www]\n\
     address = \"10.83.0.100\"\nports = [80]\nservices = [\"web\"]\ndriver = \"vip\"\n";
/// The lease that a holder chooses here, 60 ms, ends when its threads wait as long for a processor. This one
/// outlasts such a wait, but not the restart of an agent.
const STEADY_LEASE: &str = "lease = \"250ms\"\n";

/// Runs commands on the operator's machine.
#[derive(Debug)]
pub struct Operator<'a> {
    hosts: &'a Hosts,
}

#[derive(Clone, Debug)]
pub struct Walked {
    /// Time from empty servers to a healthy mesh.
    pub first: Duration,
    /// Duration of a second run, which has nothing to do.
    pub again: Duration,
    /// How often a separate deployment was interrupted, later each time, before it finished.
    pub interrupted: u32,
}

impl<'a> Operator<'a> {
    /// Writes the operator's site.toml.
    pub fn of(hosts: &'a Hosts) -> anyhow::Result<Self> {
        fs::write(hosts.directory.join("site.toml"), SITE)?;
        Ok(Self { hosts })
    }

    /// Runs `stead` in the visitor's namespace.
    pub fn stead(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        let mut command = Command::new(&self.hosts.program);
        command.args(arguments).stdin(std::process::Stdio::null());
        Ok(self.hosts.lab.namespace(LabHost::Visitor)?.run(|| command.output())??)
    }

    /// Runs `stead deploy` with the common arguments and `more`.
    pub fn deploy(&self, ssh: &str, more: &[&str]) -> anyhow::Result<Output> {
        let at = |file: &str| self.hosts.directory.join(file).display().to_string();
        let (site, out) = (at("site.toml"), at("mesh"));
        let mut arguments = vec!["deploy", "a", "b", "c", "--witness", "w", "--site", &site];
        arguments.extend(["--uplink", "eth0", "--ssh", ssh, "--json"]);
        if !more.contains(&"--out") {
            arguments.extend(["--out", &out]);
        }
        arguments.extend(more);
        self.stead(&arguments)
    }

    /// Runs `stead deploy` and returns its JSON.
    ///
    /// # Errors
    /// If it fails. Includes its output and the hosts' logs.
    pub fn deploys(&self, more: &[&str]) -> anyhow::Result<Value> {
        let output = self.deploy(&self.hosts.ssh, more)?;
        let said = format!("{}{}", text(&output.stdout), text(&output.stderr));
        ensure!(output.status.success(), "{}: {said}\n{}", output.status, self.hosts.logs());
        serde_json::from_slice(&output.stdout).with_context(|| said)
    }

    fn is_served(&self) -> anyhow::Result<bool> {
        let ask = || {
            use std::io::{Read as _, Write as _};
            let address = (ADDRESS.parse::<std::net::IpAddr>().map_err(std::io::Error::other)?, 80).into();
            let mut stream = std::net::TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
            stream.set_read_timeout(Some(Duration::from_secs(2)))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        let answer = self.hosts.lab.namespace(LabHost::Visitor)?.run(ask)?;
        Ok(answer.is_ok_and(|answer| answer.contains(" 200 ")))
    }
}

/// Deploys from scratch, then again. Returns both durations.
///
/// # Errors
/// If a step fails or times out. Includes the hosts' logs.
pub fn first_walk(program: &Path, directory: &Path) -> anyhow::Result<(Duration, Duration)> {
    let hosts = Hosts::start(program, directory, &NAMES)?;
    let operator = Operator::of(&hosts)?;
    fs::write(hosts.directory.join("site.toml"), format!("{SITE}[watch]\nlogin = 'root'\n"))?;
    // The operator's key, without a line end, and that of a server that has gone.
    let keys = format!("{} ssh-ed25519 gone\nssh-ed25519 mine", authorized_key_options());
    hosts.on(
        "a",
        &format!("mkdir ~/.ssh; printf %s '{keys}' > ~/.ssh/keys; ln -s keys ~/.ssh/authorized_keys"),
    )?;
    let looked = operator.deploy(&hosts.ssh, &["--check"])?;
    ensure!(looked.status.code() == Some(3), "--check: {} {}", looked.status, text(&looked.stdout));
    ensure!(
        hosts.on("a", "ls /etc/stead 2>&1 || true")?.contains("No such file"),
        "--check changed something"
    );
    let begun = Instant::now();
    let deployed = operator.deploys(&["--yes"])?;
    let first = begun.elapsed();
    ensure!(deployed.get("well") == Some(&Value::Bool(true)), "{deployed:#}");
    ensure!(operator.is_served()?, "the mesh is healthy, but visitors are not served\n{}", hosts.logs());
    let keys = hosts.on("a", "cat ~/.ssh/keys")?;
    let comments = Vec::from_iter(keys.lines().filter_map(|line| line.rsplit(' ').next()));
    ensure!(comments == ["mine", "stead-a", "stead-b", "stead-c", "stead-w"], "{keys}");
    let begun = Instant::now();
    let again = operator.deploys(&[])?;
    let took = begun.elapsed();
    let changed = again.get("nodes").and_then(Value::as_array).context("nodes")?;
    let idle = |node: &Value| node.get("changed").and_then(Value::as_array).is_some_and(Vec::is_empty);
    ensure!(
        changed.len() == NAMES.len() && changed.iter().all(idle),
        "the second run changed something: {again:#}"
    );
    let first_start = hosts.on("a", "ls /etc/stead")?;
    ensure!(
        !first_start.contains("first-start"),
        "first-start remains, so an agent that lost its store would create a new one: {first_start}"
    );
    leave(&hosts, &operator)?;
    Ok((first, took))
}

/// Removes a server and checks that no trace of stead remains on it.
fn leave(hosts: &Hosts, operator: &Operator<'_>) -> anyhow::Result<()> {
    let context = hosts.directory.join("mesh/operator/mesh.toml").display().to_string();
    let remove = |node: &str, wipe: &str| {
        operator.stead(&["remove", node, wipe, "--yes", "--ssh", &hosts.ssh, "--context", &context, "--json"])
    };
    let wrong = text(&remove("b", "--wipe=a")?.stdout);
    ensure!(wrong.contains("a is a, which belongs to the mesh. Nothing was changed"), "{wrong}");
    for time in ["first", "again"] {
        let left = remove("b", "--wipe")?;
        ensure!(
            left.status.success(),
            "{time}: {}{}\n{}",
            text(&left.stdout),
            text(&left.stderr),
            hosts.logs()
        );
    }
    let traces = "ls -d /etc/stead /var/lib/stead /run/stead /usr/local/bin/stead* /etc/systemd/system/stead* \
                  /sys/fs/bpf/stead 2> /dev/null; nft list tables | grep stead; pgrep -x stead || true";
    let traces = hosts.on("b", traces)?;
    ensure!(traces.trim().is_empty(), "this is left on b: {traces}");
    ensure!(operator.is_served()?, "visitors are not served\n{}", hosts.logs());
    let mistaken = text(&remove("b", "--wipe=c")?.stdout);
    ensure!(mistaken.contains("c is c, which belongs"), "{mistaken}");
    Ok(())
}

/// Interrupts a deployment after more and more ssh commands, and resumes it each time, until it finishes.
///
/// # Errors
/// If a step fails or times out. Includes the hosts' logs.
pub fn interrupted_walk(program: &Path, directory: &Path, every: u32) -> anyhow::Result<u32> {
    let hosts = Hosts::start(program, directory, &NAMES)?;
    let operator = Operator::of(&hosts)?;
    let (count, cut) = (directory.join("count"), directory.join("ssh-cut"));
    // This ssh wrapper counts down in a file and interrupts its caller at zero. Parallel wrappers may be
    // killed at any moment, so the file is replaced atomically.
    let script = format!(
        "#!/bin/sh\nexec 9< {lock}; flock 9; left=$(cat {count}); left=$((left - 1)); echo $left > {count}.$$; mv {count}.$$ {count}; exec 9<&-\n\
         if [ $left = 0 ]; then kill -INT $PPID; exit 255; fi\nexec {ssh} \"$@\"\n",
        lock = directory.join("site.toml").display(),
        count = count.display(),
        ssh = hosts.ssh
    );
    write_program(&cut, script.as_bytes())?;
    for (interrupted, after) in (0..).zip((1..CUTS_MAX).step_by(usize::try_from(every)?)) {
        fs::write(&count, after.to_string())?;
        let output = operator.deploy(&cut.display().to_string(), &["--yes"])?;
        let left: i64 = fs::read_to_string(&count)?.trim().parse()?;
        if left > 0 {
            ensure!(output.status.success(), "{}: {}\n{}", output.status, text(&output.stdout), hosts.logs());
            ensure!(operator.is_served()?, "visitors are not served\n{}", hosts.logs());
            return Ok(interrupted);
        }
        ensure!(output.status.code() == Some(1), "interrupted: {} {}", output.status, text(&output.stdout));
    }
    anyhow::bail!("the deployment has not finished after {CUTS_MAX} commands")
}

/// Two independent operators deploy to the same servers, at once and then in turn. Exactly one mesh must
/// result.
///
/// # Errors
/// If a step fails or times out. Includes the hosts' logs.
pub fn two_operators(program: &Path, directory: &Path) -> anyhow::Result<()> {
    let hosts = Hosts::start(program, directory, &NAMES)?;
    let operator = Operator::of(&hosts)?;
    let other = directory.join("other").display().to_string();
    let both = std::thread::scope(|scope| {
        let second = scope.spawn(|| operator.deploy(&hosts.ssh, &["--yes", "--out", &other]));
        let first = operator.deploy(&hosts.ssh, &["--yes"]);
        [first, second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))]
    });
    let mut well = 0;
    for output in both {
        let output = output?;
        let said = text(&output.stdout);
        well += usize::from(output.status.success());
        let why = ["another deployment is running", "another mesh"];
        ensure!(
            output.status.success() || why.iter().any(|why| said.contains(why)),
            "{said}\n{}",
            hosts.logs()
        );
    }
    ensure!(well <= 1, "both operators deployed a mesh on the same servers");
    // Both retry, and exactly one must succeed.
    let again =
        [operator.deploy(&hosts.ssh, &["--yes"])?, operator.deploy(&hosts.ssh, &["--yes", "--out", &other])?];
    let have = again.iter().filter(|output| output.status.success()).count();
    ensure!(
        have == 1,
        "{have} deployments succeeded, expected one: {}{}",
        text(&again[0].stdout),
        text(&again[1].stdout)
    );
    ensure!(operator.is_served()?, "visitors are not served\n{}", hosts.logs());
    Ok(())
}

#[derive(Clone, Copy, Debug)]
pub struct Upgraded {
    /// Time to install a working binary on all servers.
    pub took: Duration,
    /// The longest time for which visitors were not served meanwhile.
    pub outage: Span,
    /// Duration and outage for a broken binary, including the rollback.
    pub broken: (Duration, Span),
}

/// Upgrades a mesh to a working binary, then to one that exits at once.
///
/// # Errors
/// If a step fails or times out. Includes the hosts' logs.
pub fn upgrade_walk(program: &Path, directory: &Path) -> anyhow::Result<Upgraded> {
    let hosts = Hosts::start(program, directory, &NAMES)?;
    let operator = Operator::of(&hosts)?;
    fs::write(directory.join("site.toml"), format!("{SITE}{STEADY_LEASE}"))?;
    operator.deploys(&["--yes"])?;
    let before = hosts.on("a", "sha256sum < /usr/local/bin/stead")?;
    let (good, bad) = (directory.join("good"), directory.join("bad"));
    // Change only the hash: bytes after the last section of an ELF file are ignored.
    let mut bytes = fs::read(program)?;
    bytes.extend(b"another");
    fs::write(&good, bytes)?;
    let source = directory.join("bad.c");
    fs::write(&source, BROKEN)?;
    let compiled = Command::new("cc").arg("-o").arg(&bad).arg(&source).status().context("run cc")?;
    ensure!(compiled.success(), "cc failed");

    let releases = || {
        let lines = |name| hosts.on(name, "grep -B 5 endpoint-released /var/log/stead.log || true");
        NAMES.into_iter().map(lines).collect::<anyhow::Result<Vec<_>>>()
    };
    let released_before = releases()?;
    let visitor = Visitor::start(&hosts.lab, Route::to(SocketAddr::new(ADDRESS.parse()?, 80)))?;
    let begun = Instant::now();
    let upgraded = operator.deploys(&["--upgrade", "--yes", "--program", &good.display().to_string()])?;
    let (took, outage) = (begun.elapsed(), longest(visitor)?);
    let changed = upgraded.get("nodes").and_then(Value::as_array).context("nodes")?;
    let other =
        |node: &Value| node.get("changed").is_some_and(|changed| changed.to_string().contains("program"));
    ensure!(changed.len() == NAMES.len() && changed.iter().all(other), "{upgraded:#}");
    let after = hosts.on("a", "sha256sum < /usr/local/bin/stead")?;
    ensure!(after != before, "the server still has the old binary");
    let released = releases()?;
    ensure!(
        released == released_before,
        "the upgrade moved the site\n{}\n{}",
        released.concat(),
        hosts.logs()
    );

    let visitor = Visitor::start(&hosts.lab, Route::to(SocketAddr::new(ADDRESS.parse()?, 80)))?;
    let begun = Instant::now();
    let program = bad.display().to_string();
    let refused = operator.deploy(&hosts.ssh, &["--upgrade", "--yes", "--program", &program])?;
    let broken = (begun.elapsed(), longest(visitor)?);
    let said = text(&refused.stdout);
    ensure!(
        refused.status.code() == Some(1) && said.contains("runs the old program again"),
        "{said}\n{}",
        hosts.logs()
    );
    for name in NAMES {
        ensure!(
            hosts.on(name, "sha256sum < /usr/local/bin/stead")? == after,
            "{name} has another program: {said}"
        );
    }
    operator.deploys(&["--program", &good.display().to_string()])?;

    // An upgrade goes by the current roster, not by the names and roles of the first deployment.
    let (out, first) = (directory.join("mesh").display().to_string(), hosts.program.display().to_string());
    let upgrade = |server| {
        let options = ["--upgrade", "--yes", "--uplink", "eth0", "--ssh", &hosts.ssh, "--out", &out];
        operator.stead(&[&["deploy", server, "--program", &first], &options[..]].concat())
    };
    drop_answers_for_a_while(&hosts)?;
    let (unknown, witness) = (upgrade("x=w")?, upgrade("w")?);
    ensure!(text(&unknown.stderr).contains("the mesh has no server x"), "{unknown:?}");
    ensure!(witness.status.success(), "{witness:?}");
    ensure!(hosts.on("w", "sha256sum < /usr/local/bin/stead")? == before, "w was not upgraded");
    for name in NAMES {
        ensure!(
            hosts.on(name, "grep file-changed /var/log/stead.log || true")?.is_empty(),
            "{}",
            hosts.logs()
        );
    }
    upgrade_as_caretaker(&hosts)?;
    Ok(Upgraded { took, outage, broken })
}

/// The operator hears no agent for longer than two questions take. SSH still works.
fn drop_answers_for_a_while(hosts: &Hosts) -> anyhow::Result<()> {
    let rules = "table inet deaf {
        set dropped { type inet_proto; flags timeout; elements = { udp timeout 8s }; }
        chain input { type filter hook input priority 0; meta l4proto @dropped drop; }
    }";
    let status = hosts.lab.namespace(LabHost::Visitor)?.run(|| Command::new("nft").arg(rules).status())??;
    ensure!(status.success(), "nft refused the rules");
    Ok(())
}

/// A caretaker has only a context and a key. The program that they install is reported until an admin accepts it.
fn upgrade_as_caretaker(hosts: &Hosts) -> anyhow::Result<()> {
    let admin = "mesh/operator/mesh.toml";
    let added = hosts.stead(&[
        "operator",
        "add",
        "bob",
        "--role",
        "caretaker",
        "--out",
        "bob",
        "--context",
        admin,
    ])?;
    ensure!(added.status.success(), "{added:?}");
    fs::write(hosts.directory.join("bobs"), [fs::read(&hosts.program)?, b"of bob".into()].concat())?;
    let upgrade = ["deploy", "c", "--upgrade", "--yes", "--program", "bobs", "--context", "bob/mesh.toml"];

    let upgraded = hosts.stead(&[&upgrade[..], &["--uplink", "eth0", "--ssh", &hosts.ssh]].concat())?;

    ensure!(upgraded.status.success() && text(&upgraded.stdout).contains("`stead accept c`"), "{upgraded:?}");
    ensure!(hosts.on("c", "tail -c 6 /usr/local/bin/stead")? == "of bob", "c was not upgraded");
    let end = Instant::now() + REPORTED_WITHIN;
    while !text(&hosts.stead(&["status", "--context", admin])?.stdout).contains("On c, /usr/local/bin/stead")
    {
        ensure!(Instant::now() < end, "the baselines trust a caretaker's program\n{}", hosts.logs());
        std::thread::sleep(Duration::from_millis(200)); // poll interval
    }
    Ok(())
}

/// A program that prints a version, but fails as an agent.
const BROKEN: &str = "#include <stdio.h>\n#include <string.h>\nint main(int n, char **a) {\n\
     if (n > 1 && !strcmp(a[1], \"--version\")) { puts(\"stead 9.9.9\"); return 0; }\nreturn 1; }\n";

/// Stops the visitor and returns the longest outage.
fn longest(visitor: Visitor) -> anyhow::Result<Span> {
    let visit_log = visitor.stop()?;
    ensure!(visit_log.lost == 0 && !visit_log.visits.is_empty(), "the visitor's log overflowed or is empty");
    let gaps = outage::outages(&visit_log.visits);
    let lengths = gaps.iter().map(|gap| gap.length().unwrap_or(Span::from_ms(3_600_000)));
    Ok(lengths.max().unwrap_or(Span::ZERO))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

//! The operator's machine. It also stands for the outside world: the domain's name server and a certificate authority.

use crate::host::{output_of, until};
use crate::image::Image;
use crate::machine::Shell;
use crate::terminal::{self, Screen};
use crate::world::{LAPTOP, World};
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::process::Command;

pub(crate) const IMAGE: Image = Image::with("laptop", "bind9 bind9-dnsutils pebble openssl");
/// The site's name. Its address is that of the first server.
pub(crate) const HOST: &str = "www.example.org";
/// How long the mesh may take for anything that it does by itself, in seconds.
pub(crate) const PATIENCE_SECONDS: u64 = 180;

/// What the operator changes in `deploy/examples/domain.toml`. Its domain and its health check fit already.
const DNS_SERVICE: (&str, &str) =
    (r#"service = "cloudflare""#, r#"service = "rfc2136", server = "10.90.1.2""#);

/// Root's home directory has `dns.token`, and `deploy/examples` of the repository.
#[derive(Debug)]
pub(crate) struct Laptop {
    pub(crate) shell: Shell,
}

impl Laptop {
    pub(crate) fn boot(world: &mut World) -> anyhow::Result<Self> {
        let shell = world.add(LAPTOP, &IMAGE)?;
        shell.run(include_str!("laptop.sh"))?;
        let root = world.machine(LAPTOP)?.root.clone();
        world.program.copy_to(&root)?;
        let mut copy = Command::new("cp");
        copy.current_dir(stead_run::repository()).args(["-r", "--parents", "deploy/examples"]);
        output_of(copy.arg(root.join("root")))?;
        Ok(Self { shell })
    }

    /// Types a command, which must succeed.
    pub(crate) fn enter(&self, line: &str) -> anyhow::Result<String> {
        let Screen { text, exit_code } = self.try_to_enter(line)?;
        ensure!(exit_code == Some(0), "`{line}` ended with the exit code {exit_code:?}");
        Ok(text)
    }

    pub(crate) fn try_to_enter(&self, line: &str) -> anyhow::Result<Screen> {
        terminal::enter(&self.shell, line)
    }

    /// Makes the README's site.toml, without typing its commands.
    pub(crate) fn write_site(&self) -> anyhow::Result<()> {
        self.shell.run("cp deploy/examples/domain.toml site.toml")?;
        self.name_the_dns_service()
    }

    pub(crate) fn name_the_dns_service(&self) -> anyhow::Result<()> {
        self.edit_site(DNS_SERVICE.0, DNS_SERVICE.1)
    }

    pub(crate) fn edit_site(&self, old: &str, new: &str) -> anyhow::Result<()> {
        let site = self.shell.run("cat site.toml")?;
        ensure!(site.contains(old), "site.toml does not have {old}");
        self.shell.write("site.toml", &site.replace(old, new))
    }

    pub(crate) fn extend_site(&self, sections: &str) -> anyhow::Result<()> {
        self.shell.write("site.toml", &(self.shell.run("cat site.toml")? + "\n" + sections))
    }

    /// The value at a JSON pointer of `stead status --json`, as text.
    pub(crate) fn status(&self, pointer: &str) -> anyhow::Result<String> {
        // 3 means that the mesh is degraded.
        let status: Value = serde_json::from_str(&self.shell.run("stead status --json || [ $? = 3 ]")?)?;
        let value = status.pointer(pointer).with_context(|| format!("the status has no {pointer}"))?;
        Ok(value.as_str().map_or_else(|| value.to_string(), String::from))
    }

    pub(crate) fn wait_for_status(&self, pointer: &str, wanted: &str) -> anyhow::Result<()> {
        until(&format!("{pointer} of the status is {wanted}"), PATIENCE_SECONDS, || {
            let value = self.status(pointer)?;
            ensure!(value == wanted, "it is {value}");
            Ok(())
        })
    }

    /// Waits until a command succeeds.
    pub(crate) fn wait_for(&self, line: &str) -> anyhow::Result<String> {
        until(&format!("`{line}` succeeds"), PATIENCE_SECONDS, || self.shell.run(line))
    }

    /// Waits until this server answers for the site itself, at its own address.
    pub(crate) fn wait_until_served_by(&self, server: &str) -> anyhow::Result<()> {
        let request = format!(
            "curl --silent --fail --max-time 0.5 --insecure --connect-to ::{server}: https://{HOST}/"
        );
        self.wait_for(&format!(
            "{request} --write-out '%header{{x-server}}' --output /dev/null | grep {server}"
        ))
        .map(drop)
    }

    /// Fails unless the firewall is on at these servers, by their own kernels.
    pub(crate) fn check_firewalls(&self, servers: &[&str]) -> anyhow::Result<()> {
        for server in servers {
            // Nothing listens on this port. Without a firewall, the kernel refuses the connection at once: exit code 7.
            self.wait_for(&format!("curl --silent --connect-timeout 2 http://{server}:81 || [ $? = 28 ]"))?;
        }
        Ok(())
    }
}

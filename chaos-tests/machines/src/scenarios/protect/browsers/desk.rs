//! The visitor's machine. Its browsers run `visits.html`, which reports to the log of a local nginx.

use crate::host::until;
use crate::image::Image;
use crate::laptop::{Laptop, PATIENCE_SECONDS};
use crate::machine::Shell;
use crate::world::World;
use anyhow::ensure;

pub(super) const IMAGE: Image = Image::with("browsers", "chromium firefox-esr nginx openssl");
pub(super) const BROWSERS: [&str; 2] = ["Chromium", "Firefox"];
/// The first label of each name, and the connection that a browser has to it.
pub(super) const KINDS: [(&str, &str); 7] = [
    ("new-2", "HTTP/2, a first visit"),
    ("busy-2", "HTTP/2, open, with a request each second"),
    ("idle-2", "HTTP/2, open and idle"),
    ("ended-2", "HTTP/2, ended after 5 idle seconds"),
    ("busy-3", "HTTP/3, open, with a request each second"),
    ("idle-3", "HTTP/3, open and idle"),
    ("ended-3", "HTTP/3, ended after 5 idle seconds"),
];

pub(super) struct Desk(Shell);

/// Lines of a browser, a kind, and a result.
pub(super) struct Waits(String);

impl Waits {
    pub(super) fn of(&self, browser: &str, kind: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(&format!("{browser},{kind},")))
    }

    pub(super) fn has_given_up(&self) -> bool {
        self.0.lines().any(|line| line.ends_with('+'))
    }
}

impl Desk {
    pub(super) fn boot(world: &mut World, laptop: &Laptop) -> anyhow::Result<Self> {
        let desk = Self(world.add("desk", &IMAGE)?);
        desk.0.write("/var/www/html/visits.html", include_str!("visits.html"))?;
        for file in ["root.pem", "www.pem"] {
            desk.0.write(file, &laptop.shell.run(&format!("cat ca/{file}"))?)?;
        }
        print!("{}", desk.call("prepare")?);
        Ok(desk)
    }

    /// Starts both browsers anew.
    pub(super) fn open_connections(&self) -> anyhow::Result<()> {
        self.call("start_browsers")?;
        self.wait_for_all("the browsers have their connections to web1", "ready").map(drop)
    }

    pub(super) fn begin_visits(&self) -> anyhow::Result<()> {
        self.0.write("/var/www/html/begun", "")
    }

    pub(super) fn finish_visits(&self) -> anyhow::Result<Waits> {
        let waits = self.wait_for_all("each visit has ended", "waited")?;
        print!("{}", waits.0);
        self.0.run("systemctl stop chromium firefox")?;
        Ok(waits)
    }

    fn wait_for_all(&self, what: &str, log: &str) -> anyhow::Result<Waits> {
        until(what, 2 * PATIENCE_SECONDS, || {
            let said = Waits(self.0.run(&format!("cat /var/log/{log}"))?);
            for browser in BROWSERS {
                for (kind, _) in KINDS {
                    ensure!(said.of(browser, kind).is_some(), "{kind} of {browser} is not among\n{}", said.0);
                }
            }
            Ok(said)
        })
    }

    fn call(&self, function: &str) -> anyhow::Result<String> {
        let kinds = KINDS.map(|(name, _)| name).join(",");
        self.0.run(&format!("kinds={kinds}\n{}\n{function}", include_str!("desk.sh")))
    }
}

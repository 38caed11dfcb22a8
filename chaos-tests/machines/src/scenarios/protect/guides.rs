//! Servers that were set up from public guides, without regard to stead. One command protects each, a user who is logged in goes on
//! after a loss of power, and `stead unprotect` gives the server back.

use super::{PROTECT, cases};
use crate::host::until;
use crate::image::{Image, SERVER};
use crate::laptop::{self, Laptop, PATIENCE_SECONDS};
use crate::scenarios::outages::listen_for_notifications;
use crate::terminal::WEBHOOK;
use crate::world::World;
use anyhow::ensure;

const EMPTY: Image = Image::offering(
    "empty-for-guides",
    "apache2 libapache2-mod-php mariadb-server dovecot-imapd roundcube roundcube-mysql trac nginx apache2-utils sqlite3",
);
pub(crate) const IMAGES: &[Image] = &[laptop::IMAGE, EMPTY, SERVER];

const INSTALL: &str = "install_packages() { DEBIAN_FRONTEND=noninteractive apt-get --yes --no-install-recommends install \"$@\"; }";
const BROWSE: &str = r#"browse() { curl -fsS -m 10 --cacert ca/trusted.pem -b cookies -c cookies "https://www.example.org/$@"; }"#;

pub(crate) struct Guide {
    set_up: &'static str,
    /// Has the functions `log_in`, `write TEXT` and `print_attachments`.
    user: &'static str,
    /// Fails on the standby until that has the first write.
    has_copy: &'static str,
}

pub(crate) const ROUNDCUBE: Guide = Guide {
    set_up: include_str!("../../sites/guides/roundcube.sh"),
    user: include_str!("../../sites/guides/roundcube_user.sh"),
    // A snapshot from the middle of the write has Dovecot's lock file, and the standby would wait two minutes for that.
    has_copy: "grep -r 'Subject: protected' ~john/mail && test ! -e ~john/mail/Drafts.lock",
};

pub(crate) const TRAC: Guide = Guide {
    set_up: include_str!("../../sites/guides/trac.sh"),
    user: include_str!("../../sites/guides/trac_user.sh"),
    has_copy: "grep -rx protected /srv/trac/project/files",
};

pub(crate) fn play(world: &mut World, guide: &Guide) -> anyhow::Result<()> {
    let laptop = Laptop::boot(world)?;
    let (web1, web2) = (world.add("web1", &EMPTY)?, world.add("web2", &EMPTY)?);
    world.add("tiny", &SERVER)?;
    for server in [&web1, &web2] {
        cases::trust_ca(&laptop, server)?;
        server.run(&format!("{}; apt-get update", cases::MOVE_REPOSITORY))?;
    }
    listen_for_notifications(&laptop)?;
    laptop.shell.run("scp ca/www.pem ca/www.key web1:/etc/ssl/")?;
    web1.run(&[INSTALL, include_str!("../../sites/nginx.sh"), guide.set_up].join("\n"))?;
    let user = |line: &str| laptop.wait_for(&[BROWSE, guide.user, line].join("\n"));
    user("log_in")?;
    user("write before")?;

    laptop.enter(&format!("{PROTECT} --notify {WEBHOOK} --yes"))?;
    web2.run("test ! -e /var/lib/stead-seed")?;
    user("write protected")?;
    until("the write is copied", PATIENCE_SECONDS, || web2.run(guide.has_copy))?;
    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    user("write moved")?;

    world.machine("web1")?.boot()?;
    laptop.wait_for("stead status")?;
    laptop.enter("stead unprotect --keep web1 --yes")?;
    world.machine("web2")?.lose_power()?;
    world.machine("web1")?.reboot()?;
    user("write alone")?;
    let attachments = user("print_attachments")?;
    ensure!(attachments == "before\nprotected\nmoved\nalone\n", "the attachments are {attachments:?}");
    Ok(())
}

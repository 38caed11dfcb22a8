//! `stead away` says yes only while the standby would serve the site, and does so throughout an ordinary life.

use super::data::{protect_data, wait_until_protected};
use super::{DEPLOY, HOLDER};
use crate::host::until;
use crate::laptop::{Laptop, PATIENCE_SECONDS};
use crate::sites::{Site, THREE_APPLICATIONS, WORDPRESS};
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;
use std::time::{Duration, Instant};

const AWAY: &str = "stead away 3w --rdap off";
const NO_WITHIN_SECONDS: u64 = 120;
const ORDINARY_LIFE: Duration = Duration::from_secs(30 * 60);

const BACKUPS: &str =
    "[backup.main]\nto = ['web2']\nprove.database = 'wordpress'\n\n[backup.uploads]\nto = ['web2']\n";

const RELEASE: &str = "[release]
paths = ['/usr/share/wordpress', '/var/lib/wordpress', '/etc/wordpress', '/etc/php', '/etc/nginx']
packages = ['nginx', 'php-fpm', 'php-mysql', 'wordpress']
units = ['nginx', 'php8.4-fpm']
";

/// Certificates that a standby could have by mistake.
pub(super) const CERTIFICATES: &str = "cd ca
    key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=www.example.org -addext basicConstraints=CA:FALSE)
    www=(-addext subjectAltName=DNS:www.example.org)
    openssl req -x509 \"${key[@]}\" \"${www[@]}\" -days 90 -keyout own.key -out own.pem
    openssl req -x509 \"${key[@]}\" \"${www[@]}\" -CA root.pem -CAkey root.key -not_before 20200101000000Z -not_after 20210101000000Z \
        -keyout old.key -out old.pem
    scp own.* old.* ca.* web2:/etc/ssl/";

/// Begins each script on web2.
pub(super) const FUNCTIONS: &str = r#"
    SITE=/etc/nginx/sites-enabled/site CONFIG=/etc/wordpress/config-www.example.org.php CONTENT=/var/lib/wordpress/wp-content
    edit_nginx() { sed -i "$1" $SITE; systemctl reload nginx; }
    restart_php() { systemctl restart $(basename /usr/lib/systemd/system/php*-fpm.service); }
"#;

pub(super) struct Fault {
    pub(super) name: &'static str,
    pub(super) cause: &'static str,
    /// What `stead away` must say.
    words: &'static str,
    /// Does what it advises; `None` if that is `stead sync`.
    pub(super) repair: Option<&'static str>,
}

pub(super) const FAULTS: [Fault; 12] = [
    Fault {
        name: "no site",
        cause: "mv $SITE /root/site; ln -s ../sites-available/default /etc/nginx/sites-enabled/; systemctl restart nginx",
        words: "https://www.example.org/ refuses connections",
        repair: None,
    },
    Fault {
        name: "the web server's welcome page",
        cause: "edit_nginx 's#root /usr/share/wordpress#root /var/www/html#; s#index index.php#index index.nginx-debian.html#'",
        words: "has the title \"Welcome to nginx!\" instead of \"Blog\"",
        repair: None,
    },
    Fault {
        name: "another site's certificate",
        cause: "edit_nginx 's#/etc/ssl/www#/etc/ssl/ca#'",
        words: "has a certificate for another name",
        repair: None,
    },
    Fault {
        name: "a self-signed certificate",
        cause: "edit_nginx 's#/etc/ssl/www#/etc/ssl/own#'",
        words: "has a certificate that is self-signed",
        repair: None,
    },
    Fault {
        name: "an expired certificate",
        cause: "edit_nginx 's#/etc/ssl/www#/etc/ssl/old#'",
        words: "has an expired certificate",
        repair: None,
    },
    Fault {
        name: "a wrong database password",
        cause: "sed -i \"s/'blog'/'wrong'/\" $CONFIG",
        words: "answers with status 500",
        repair: None,
    },
    Fault {
        name: "a missing PHP module",
        cause: "phpdismod mysqli; restart_php",
        words: "answers with status 500",
        repair: None,
    },
    Fault {
        name: "no PHP",
        cause: "systemctl stop 'php*-fpm.service'",
        words: "answers with status 502",
        repair: Some("restart_php"),
    },
    Fault {
        name: "PHP that is sent instead of run",
        cause: "edit_nginx 's#location ~ ..php#&-not#'",
        words: "has the type \"application/octet-stream\" instead of \"text/html\"",
        repair: None,
    },
    Fault {
        name: "a missing theme",
        cause: "mv $CONTENT/themes /root/; mkdir $CONTENT/themes; mv /usr/share/wordpress/wp-content/themes /root/shipped; restart_php",
        words: "is an empty page",
        repair: None,
    },
    Fault {
        name: "old code that shows",
        cause: "echo '<?php add_filter(\"pre_get_document_title\", fn() => \"Coming soon\");' > $CONTENT/mu-plugins/soon.php",
        words: "has the title \"Coming soon\" instead of \"Blog\"",
        repair: None,
    },
    Fault {
        name: "a firewall",
        cause:
            "nft 'add table inet own; add chain inet own early { type filter hook prerouting priority -400; }
            add rule inet own early iif eth0 tcp dport 443 drop'",
        words: "cannot be reached from outside",
        repair: Some("nft delete table inet own"),
    },
];

pub(super) fn break_standbys(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = ready_to_leave(world, &WORDPRESS, "")?;
    laptop.shell.run(CERTIFICATES)?;
    let web2 = world.machine("web2")?.shell()?;
    for Fault { name, cause, words, repair } in FAULTS {
        web2.run(&[FUNCTIONS, cause].concat())?;
        let begun = Instant::now();
        let said = until(&format!("away names {name}"), NO_WITHIN_SECONDS, || {
            let said = laptop.shell.run(&format!("! {AWAY}"))?;
            let line = said.lines().find(|line| line.contains("On web2") && line.contains(words));
            line.map(String::from).ok_or_else(|| anyhow::anyhow!(said))
        })?;
        println!("{name}: no after {} s\n{said}", begun.elapsed().as_secs());
        ensure!(laptop.shell.run("stead drill www").is_err(), "a drill has passed with {name}");
        match repair {
            Some(repair) => web2.run(&[FUNCTIONS, repair].concat())?,
            None => laptop.enter("stead sync")?,
        };
        laptop.wait_for(AWAY)?;
    }
    visitor.check_undisturbed("while the standby was broken", "web1")
}

/// The visitor comments on the blog all the time. Meanwhile its owner writes, uploads and reloads.
pub(super) fn live_ordinarily(world: &mut World) -> anyhow::Result<()> {
    let pages = "[pages.www]\npaths = ['/', '/wp-login.php', '/?feed=rss2', '/wp-admin/', '/mediawiki/', '/mediawiki/index.php?title=Special:Random', '/dokuwiki/', '/dokuwiki/doku.php?do=login']\n";
    let (laptop, mut visitor) = ready_to_leave(world, &THREE_APPLICATIONS, pages)?;
    let incidents = || laptop.shell.run("stead incidents --json | grep -c '\"matter\"'");
    let (before, begun, web1) = (incidents()?, Instant::now(), world.machine("web1")?.shell()?);
    let mut rounds = 0;
    while begun.elapsed() < ORDINARY_LIFE {
        rounds += 1;
        web1.run(&format!("ROUND={rounds}\n{}", include_str!("ordinary_life.sh")))?;
        for _ in 0..6 {
            visitor.wait_until_served()?;
            laptop.shell.run("stead status")?;
        }
    }
    println!("{rounds} rounds of changes");
    until("away says yes", PATIENCE_SECONDS, || laptop.enter(AWAY))?;
    laptop.enter("stead status")?;
    ensure!(incidents()? == before, "there are new incidents:\n{}", laptop.shell.run("stead incidents")?);
    visitor.check_undisturbed("in ordinary life", "web1")
}

/// Does all that `stead away` asks for.
fn ready_to_leave(
    world: &mut World,
    site: &'static Site,
    sections: &str,
) -> anyhow::Result<(Laptop, Visitor)> {
    let (laptop, mut visitor) = site.boot(world)?;
    laptop.shell.run(
        "(umask 077; openssl rand -hex 32 > backup.password); for server in web1 web2; do
             scp ca/root.pem $server:/usr/local/share/ca-certificates/root.crt; ssh $server update-ca-certificates
         done",
    )?;
    world
        .machine("web1")?
        .shell()?
        .run(&format!("runuser -u www-data -- cp /etc/hostname {}/first.txt", site.uploads))?;
    laptop.write_site()?;
    laptop.extend_site(sections)?;
    super::outages::listen_for_notifications(&laptop)?;
    laptop.extend_site(&format!("[notify.me]\nwebhook = '{}'\n", crate::terminal::WEBHOOK))?;
    laptop.enter(DEPLOY)?;
    let said = laptop.try_to_enter(AWAY)?.text;
    ensure!(
        said.contains("Nothing copies or backs up MariaDB (mariadb.service)"),
        "away does not name the database"
    );
    protect_data(world, &laptop, site)?;
    laptop.extend_site(BACKUPS)?;
    laptop.extend_site(RELEASE)?;
    laptop.enter("stead apply site.toml")?;
    for backup in ["main", "uploads"] {
        laptop.enter(&format!("stead backup run {backup} --prove"))?;
    }
    wait_until_protected(&laptop)?;
    laptop.enter("stead drill www")?;
    laptop.wait_for_status(HOLDER, "web1")?;
    laptop.wait_for(AWAY)?;
    laptop.enter("stead status")?;
    laptop.enter(AWAY)?;
    visitor.wait_until_served()?;
    visitor.report("during the preparation");
    Ok((laptop, visitor))
}

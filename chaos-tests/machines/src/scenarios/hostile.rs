//! An intruder has root on the standby, on the leader and on the holder in turn.
//!
//! He uses the server's own programs. Lies in the mesh's messages take a changed agent, and are the work of `cargo sim cores --liar`.

use super::data::{PRIMARY, protect_data, wait_until_protected};
use super::mistakes::CERTIFICATE;
use super::outages::listen_for_notifications;
use super::{DEPLOY, HOLDER, SERVERS};
use crate::host::until;
use crate::laptop::{HOST, Laptop, PATIENCE_SECONDS};
use crate::machine::Shell;
use crate::sites::{SHOP, WORDPRESS};
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;

/// The example ends with `[firewall]`.
const SECTIONS: &str = "allow = ['ssh', '80', '443', '8099']\n\n[notify.phone]\nwebhook = 'http://10.90.1.2:8000/phone'\n\n[status]\ntitle = 'Shop'\n";
const BACKUP: &str = "[backup.main]\nto = ['web2', 'tiny']\nprove = { database = 'shop', query = 'select count(*) from orders' }\n";
/// The intruder's actions, and the checks of what they left, as functions of bash.
const ACTIONS: &str = include_str!("hostile.sh");

struct Scene {
    laptop: Laptop,
    visitor: Visitor,
    web1: Shell,
    web2: Shell,
}

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::set(world)?;
    scene.attack_from_the_standby()?;
    scene.attack_from_the_leader()?;
    // The helper that checks the other servers has had minutes to see their SSH servers.
    scene
        .laptop
        .wait_for("ssh web1 journalctl --output cat | grep -E 'Connection closed by 10.90.[34].2'")?;
    scene.attack_from_the_holder()?;

    scene.wait_for_name("10.90.3.2")?;
    ensure!(scene.visitor.wait_until_served()? == "web2", "the isolated server still answers");
    scene.visitor.report("in all");
    scene.laptop.try_to_enter("stead status").map(drop)
}

/// The account of MariaDB's copy may do more than PostgreSQL's, so a quarantine has to take rights away.
/// It does not keep the last server from taking over.
pub(super) fn play_with_mariadb(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = WORDPRESS.boot(world)?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    protect_data(world, &laptop, &WORDPRESS)?;
    let (web1, web2) = (world.machine("web1")?.shell()?, world.machine("web2")?.shell()?);
    let wait_for_rights = |count: usize| {
        let query =
            "mariadb -Ne \"select count(*) from mysql.user where user like 'stead%' and trigger_priv = 'Y'\"";
        until("the copy's rights have changed", PATIENCE_SECONDS, || {
            web1.run(&format!("[ $({query} | sed 's/[1-9]/1/') = {count} ]"))
        })
    };
    wait_for_rights(1)?;
    act(&web2, "add_a_key")?;
    laptop.wait_for("{ stead status --all || true; } | grep '^web2 .*quarantined'")?;
    wait_for_rights(0)?;
    visitor.wait_until_served()?;
    laptop.enter("stead accept web2 --yes")?;
    wait_for_rights(1)?;
    wait_until_protected(&laptop)?;

    println!("web1 loses power while web2 is in quarantine again");
    act(&web2, "rm intruder; add_a_key")?;
    wait_for_rights(0)?;
    world.machine("web1")?.lose_power()?;
    ensure!(visitor.wait_until_served()? == "web2", "the last server that works does not serve");
    visitor.report("in all");
    visitor.check_writes(&WORDPRESS, &web2)
}

/// Runs functions of [`ACTIONS`].
fn act(server: &Shell, calls: &str) -> anyhow::Result<()> {
    println!("{calls}");
    server.run(&format!("# {calls}\n{ACTIONS}\n{calls}")).map(|printed| print!("{printed}"))
}

impl Scene {
    fn set(world: &mut World) -> anyhow::Result<Self> {
        let (laptop, visitor) = SHOP.boot(world)?;
        let (web1, web2) = (world.machine("web1")?.shell()?, world.machine("web2")?.shell()?);
        act(&web1, "fill_the_shop")?;
        listen_for_notifications(&laptop)?;
        laptop.shell.run("for server in web1 web2; do scp ca/root.pem $server:/etc/ssl/ca-root.pem; done")?;
        laptop.shell.run("(umask 077; openssl rand -hex 32 > backup.password)")?;
        laptop.write_site()?;
        laptop.extend_site(&[SECTIONS, CERTIFICATE].concat())?;
        laptop.enter(DEPLOY)?;
        protect_data(world, &laptop, &SHOP)?;
        // The section of the uploads is the last.
        laptop.extend_site(&format!("quota = '20MB'\n\n{BACKUP}"))?;
        laptop.enter("stead apply site.toml")?;
        laptop.enter("stead backup run main --prove")?;
        laptop.wait_for(
            "ssh web2 test -s /etc/stead/certificates/www/fullchain.pem -a -s /srv/shop/uploads/photo.jpg",
        )?;
        wait_until_protected(&laptop)?;
        for server in SERVERS {
            act(&world.machine(server)?.shell()?, "check_that_root_has_no_tcp_socket")?;
        }
        Ok(Self { laptop, visitor, web1, web2 })
    }

    fn attack_from_the_standby(&mut self) -> anyhow::Result<()> {
        println!("== root on the standby");
        let (laptop, web1, web2) = (&self.laptop, &self.web1, &self.web2);
        let since = laptop.shell.run("sleep 1; date --utc '+%F %T'")?;
        self.search_for_the_token("web2")?;
        act(web2, "take_the_port_of_the_relay")?;
        laptop.wait_for("ssh web2 '! pgrep -x postgres'")?;
        act(web2, "systemctl stop impostor")?;
        wait_until_protected(laptop)?;
        act(web2, "name_a_foreign_address; plant_files; drop_the_prices")?;
        laptop.wait_for("ssh web1 'cd /srv/shop/uploads; test -e shell.cgi -a ! -e letter.txt'")?;
        act(web1, "check_that_nothing_is_executable")?;
        act(web2, "fill_the_disk")?;
        laptop.wait_for("{ stead status || true; } | grep quota")?;
        act(web1, "check_the_quota")?;
        self.wait_for_name("10.90.2.2 10.90.3.2")?;

        act(web2, "add_a_key")?;
        self.wait_for_message("web2 is in quarantine")?;
        self.wait_for_name("10.90.2.2")?;
        act(web2, "check_that_the_database_refuses; delete_the_logo")?;
        laptop.try_to_enter("stead status")?;

        let undo = format!("stead undo web2 --since '{}'", since.trim());
        let shown = laptop.enter(&format!("{undo} --dry-run"))?;
        let restore = shown.lines().find(|line| line.contains("stead backup restore")).unwrap_or("false");
        laptop.shell.run(&format!("ssh tiny '{restore} && grep -q \"COPY public.prices\" main.sql'"))?;
        laptop.enter(&format!("{undo} --yes"))?;
        act(web1, "check_that_the_uploads_are_whole")?;

        act(web2, "clean_up")?;
        web1.run("rm -r /var/lib/stead/files/uploads/scripts")?;
        self.trust_again("web2")?;
        act(&self.web1, "check_that_the_uploads_are_whole")?;
        self.visitor.wait_until_served().map(drop)
    }

    fn attack_from_the_leader(&mut self) -> anyhow::Result<()> {
        println!("== root on the leader");
        let (laptop, web2) = (&self.laptop, &self.web2);
        until("web2 leads", PATIENCE_SECONDS, || {
            let leader = laptop.status("/leader")?;
            if leader == "tiny" || leader == "web1" {
                laptop.shell.run(&format!("ssh {leader} systemctl restart stead"))?;
            }
            ensure!(leader == "web2", "{leader} leads");
            Ok(())
        })?;
        act(web2, "silence_the_notifications")?;
        println!("the name is changed with a token that was stolen elsewhere");
        act(&laptop.shell, "take_the_name")?;
        self.wait_for_name("10.90.2.2 10.90.3.2")?;
        act(&self.web1, "systemctl stop shop")?;
        act(web2, "systemctl stop shop")?;
        self.wait_for_message("because the leader web2 has not")?;
        act(&self.web1, "systemctl start shop")?;
        act(web2, "systemctl start shop; flood 3")?;
        self.wait_for_message("python3.* of root")?;
        laptop.wait_for("{ stead status --all || true; } | grep '^web2 .*quarantined'")?;
        ensure!(laptop.status("/leader")? != "web2", "a server in quarantine leads");
        act(web2, "clean_up")?;
        self.trust_again("web2")
    }

    fn attack_from_the_holder(&mut self) -> anyhow::Result<()> {
        println!("== root on the holder");
        let (laptop, web1, web2) = (&self.laptop, &self.web1, &self.web2);
        if laptop.status(HOLDER)? != "web1" {
            laptop.enter("stead move www web1")?;
        }
        laptop.wait_for_status(PRIMARY, "web1")?;
        self.search_for_the_token("web1")?;

        act(web1, "poison_the_settings; poison_the_dump")?;
        laptop.enter("stead backup run main --prove")?;
        act(web2, "check_that_the_dump_stayed_inside")?;
        act(web1, "force_a_new_copy")?;
        laptop.wait_for("ssh web2 'ls -d /var/lib/postgresql/*/main.stead/previous-*/base'")?;
        wait_until_protected(laptop)?;
        act(web2, "check_that_the_settings_are_its_own")?;

        laptop.try_to_enter("stead away 3w --start --rdap off")?;
        act(web1, "drop_the_copy")?;
        laptop.wait_for_status(super::data::DATABASE, "unprotected")?;
        act(web1, "flood 5")?;
        self.wait_for_message("web1.* isolated")?;
        laptop.wait_for_status(PRIMARY, "web2")
    }

    fn search_for_the_token(&self, server: &str) -> anyhow::Result<()> {
        let secret = "\"$(awk -F '\"' '/secret/ { print $2 }' dns.token)\"";
        let search =
            |server| format!("ssh {server} grep -rlsF -D skip -e {secret} /etc /root /run /var/lib/stead");
        self.laptop.shell.run(&format!(
            "[ -n \"$({})\" ] && [ -z \"$({})\" ]",
            search("tiny"),
            search(server)
        ))?;
        println!("{server} has no DNS token");
        Ok(())
    }

    fn trust_again(&self, server: &str) -> anyhow::Result<()> {
        self.laptop.enter(&format!("stead accept {server} --yes"))?;
        wait_until_protected(&self.laptop)?;
        self.wait_for_name("10.90.2.2 10.90.3.2")
    }

    fn wait_for_name(&self, addresses: &str) -> anyhow::Result<()> {
        self.laptop.wait_for(&format!("[ \"$(dig +short {HOST} | sort | xargs)\" = '{addresses}' ]"))?;
        println!("the name points to {addresses}");
        Ok(())
    }

    fn wait_for_message(&self, words: &str) -> anyhow::Result<()> {
        let message = self.laptop.wait_for(&format!("grep -m 1 '{words}' requests"))?;
        print!("the operator is told: {message}");
        Ok(())
    }
}

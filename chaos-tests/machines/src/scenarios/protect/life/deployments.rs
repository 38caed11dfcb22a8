//! The operator deploys migrations with their code, and never runs `stead sync`. After each Yes of `stead away`, the holder loses power.
//!
//! `STEAD_ROUNDS` sets the number of rounds, and `STEAD_SEED` draws the moments.

use super::super::{AWAY, Scene, cases};
use crate::host::until;
use crate::laptop::PATIENCE_SECONDS;
use crate::visitor::{Habit, Visitor};
use crate::world::World;
use anyhow::ensure;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

const ROUNDS: u64 = 30;
const CUT_WITHIN_MS: u64 = 8_000;
/// After it, the code of any earlier round fails at each write. Nobody is logged in.
///
/// In two rounds the application is down for longer than a move takes: once it crashes after the code has changed, and once it is
/// stopped before.
const DEPLOY: &str = r#"
    if [ "$ROUND" = 3 ]; then systemctl stop shop; sleep 15; fi
    PGPASSWORD=shop psql --quiet --host 127.0.0.1 shop shop --command "alter table orders drop if exists round$((ROUND - 1))" \
        --command "alter table orders add round$ROUND int not null default 0" --command "alter table orders alter round$ROUND drop default"
    sed -i -E "s/orders \(text.*\) values \(.*\)\"/orders (text, round$ROUND) values (%s, 1)\"/" /srv/shop/urls.py
    if [ "$ROUND" = 2 ]; then
        chmod 0 /usr/bin/gunicorn; systemctl kill --signal KILL shop; sleep 15
        chmod 755 /usr/bin/gunicorn; systemctl reset-failed shop
    fi
    systemctl restart shop"#;

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::SHOP_BEHIND_NGINX)?;
    scene.protect()?;
    // Each server is the holder in turn.
    cases::remove_what_is_not_the_site(&world.machine("web2")?.shell()?)?;
    scene.visitor = Visitor::with_habit(&scene.laptop, scene.case.site, Habit::Impatient);
    scene.laptop.edit_site("home = \"web1\"", "")?;
    scene.laptop.enter("stead apply site.toml --yes")?;
    let rounds = std::env::var("STEAD_ROUNDS").map_or(Ok(ROUNDS), |rounds| rounds.parse())?;
    let (mut servers, mut longest) = (["web1", "web2"], Duration::ZERO);
    for round in 1..=rounds {
        longest = longest.max(scene.deploy(world, servers, round)?);
        scene.cut_power_after_yes(world, servers, round)?;
        servers.reverse();
    }
    println!("the standby had older code for at most {longest:.1?}");
    scene.visitor.check_writes(scene.case.site, &world.machine(servers[0])?.shell()?)?;
    scene.break_pages_and_go_back(world, servers)
}

impl Scene {
    /// Returns for how long the standby had older code. In every other round, the operator asks at once.
    fn deploy(
        &self,
        world: &mut World,
        [holder, standby]: [&str; 2],
        round: u64,
    ) -> anyhow::Result<Duration> {
        let (standby, laptop) = (world.machine(standby)?.shell()?, &self.laptop);
        world.machine(holder)?.shell()?.run(&format!("ROUND={round}{DEPLOY}"))?;
        ensure!(laptop.status(super::HOLDER)? == holder, "the deployment has moved the site");
        let (begun, is_there) =
            (Instant::now(), || standby.run(&format!("grep 'round{round})' /srv/shop/urls.py")));
        std::thread::scope(|threads| {
            let asking = (round.is_multiple_of(2))
                .then(|| threads.spawn(|| laptop.shell.run(AWAY).map(|_| is_there().is_ok())));
            until("the code has followed", PATIENCE_SECONDS, is_there)?;
            let took = begun.elapsed();
            let was_true = asking.and_then(|thread| thread.join().ok()?.ok());
            ensure!(was_true != Some(false), "`stead away` has said yes while the standby had older code");
            Ok(took)
        })
    }

    fn cut_power_after_yes(
        &mut self,
        world: &mut World,
        [holder, standby]: [&str; 2],
        round: u64,
    ) -> anyhow::Result<()> {
        let (begun, said) = (Instant::now(), self.laptop.wait_for(AWAY)?);
        ensure!(said.contains(&format!("{standby} has passed a rehearsal")), "{said}");
        let seed = (std::env::var("STEAD_SEED").ok(), round);
        let pause =
            Duration::from_millis(BuildHasherDefault::<DefaultHasher>::new().hash_one(seed) % CUT_WITHIN_MS);
        println!(
            "round {round}: yes after {} s more; {holder} loses power {pause:.1?} later",
            begun.elapsed().as_secs()
        );
        std::thread::sleep(pause);
        world.machine(holder)?.lose_power()?;
        ensure!(self.visitor.wait_until_served()? == standby);
        self.laptop.shell.run(&format!(
            "curl -sS --fail --connect-timeout 4 --cacert ca/trusted.pem https://www.example.org/order -d text=round-{round}"
        ))?;
        world
            .machine(standby)?
            .shell()?
            .run(&format!("{} | grep -x round-{round}", self.case.site.list_writes))?;
        self.visitor.report(&format!("round {round}"));
        world.machine(holder)?.boot()?;
        self.laptop.wait_for_status("/databases/0/state", "protected")
    }

    fn break_pages_and_go_back(
        &mut self,
        world: &mut World,
        [holder, standby]: [&str; 2],
    ) -> anyhow::Result<()> {
        let (holder, standby, laptop) =
            (world.machine(holder)?.shell()?, world.machine(standby)?.shell()?, &self.laptop);
        laptop.wait_for(AWAY)?;
        holder.run("echo '# A mistake.' >> /srv/shop/urls.py")?;
        until("the mistake has followed", PATIENCE_SECONDS, || {
            standby.run("grep mistake /srv/shop/urls.py")
        })?;
        laptop.wait_for(AWAY)?;
        laptop.enter("stead sync --list")?;
        laptop.enter("stead sync --back")?;
        for server in [&holder, &standby] {
            server.run("! grep mistake /srv/shop/urls.py")?;
        }
        laptop.wait_for(AWAY)?;
        let [holder, standby] = if self.visitor.wait_until_served()? == holder.run("hostname")?.trim() {
            [holder, standby]
        } else {
            [standby, holder]
        };
        println!("a deployment breaks the pages");
        holder.run("echo 'raise SystemExit' >> /srv/shop/urls.py; systemctl restart shop || true")?;
        let next = standby.run("hostname")?;
        until("the site has moved", PATIENCE_SECONDS, || {
            laptop.status(super::HOLDER).and_then(|now| {
                ensure!(now == next.trim());
                Ok(())
            })
        })?;
        self.visitor.wait_until_served()?;
        standby.run("! grep SystemExit /srv/shop/urls.py")?;
        ensure!(laptop.try_to_enter(AWAY)?.exit_code == Some(3));
        Ok(())
    }
}

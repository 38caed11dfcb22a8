//! Deploys meshes to empty lab servers over real SSH, and interrupts a deployment at each step.
//!
//! Needs root, sshd and ssh.

use anyhow::Context as _;
use stead_lab::deploy_walk::{Upgraded, domain_walk, first_walk, interrupted_walk, upgrade_walk};

pub(crate) fn main() -> anyhow::Result<()> {
    let program = std::env::current_exe().context("this program")?;
    let scratch = tempfile::Builder::new().prefix("stead-walk-").tempdir()?;
    let place = |name: &str| {
        let path = scratch.path().join(name);
        std::fs::create_dir(&path).map(|()| path)
    };
    let took = domain_walk(&program, &place("domain")?)?;
    println!("DNS failover after the loss of a server: {} ms", took.as_millis());
    let (first, again) = first_walk(&program, &place("first")?)?;
    println!("from empty servers to a healthy mesh of 3 nodes and a witness: {} ms", first.as_millis());
    println!("run again, nothing to do: {} ms", again.as_millis());
    let Upgraded { took, outage, broken } = upgrade_walk(&program, &place("upgrade")?)?;
    println!("upgraded: {} ms, visitors waited {} ms at most", took.as_millis(), outage.as_ms());
    println!(
        "broken binary: rolled back after {} ms, visitors waited {} ms at most",
        broken.0.as_millis(),
        broken.1.as_ms()
    );
    let interrupted = interrupted_walk(&program, &place("cut")?, 1)?;
    println!("interrupted and resumed at {interrupted} steps: the mesh is healthy");
    Ok(())
}

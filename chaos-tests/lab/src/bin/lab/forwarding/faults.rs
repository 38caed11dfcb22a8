//! What visitors with a cached DNS answer notice of a fault.

use std::path::Path;

use anyhow::{Result, anyhow};
use stead_lab::lab::forwarding::ForwardingLab;
use stead_lab::lab::forwarding::browser::{Fallback, Seen, during};
use stead_proto::features::forwarding::{Forward, Serve};

const HEADING: &str = "| fault | visitor | longest gap, p50 | max | failed requests |\n|---|---|---|---|---|";

pub(crate) fn moves(program: &Path, runs: usize) -> Result<()> {
    let mut lab = ForwardingLab::begin(program, Some(Forward::default()))?;
    let visitors =
        |[holder, _, other]: [usize; 3]| [holder, other].map(|server| (Fallback::AfterTimeout, server));
    let names = ["at the holder", "at another server"];
    println!("{HEADING}");
    measure("planned move", names, runs, || {
        let servers @ [_, next, _] = lab.until_settled()?;
        // Peers reject a leader that moves an endpoint more often.
        std::thread::sleep(std::time::Duration::from_secs(3));
        during(&mut lab, visitors(servers), |lab| lab.move_to(next))
    })?;
    measure("application crash", names, runs, || {
        std::thread::sleep(std::time::Duration::from_secs(3));
        let servers @ [holder, ..] = lab.until_settled()?;
        let seen = during(&mut lab, visitors(servers), |lab| lab.stage().kill_site(holder))?;
        lab.stage().start_site(holder).map(|()| seen)
    })?;
    lab.end()
}

pub(crate) fn deployment(program: &Path, runs: usize) -> Result<()> {
    println!("{HEADING}");
    side_by_side([Serve::All, Serve::One], |serve| {
        let mut lab = ForwardingLab::begin(program, Some(Forward { serve, ..Forward::default() }))?;
        measure(
            &format!("rolling deployment, serve = {:?}", serve.as_str()),
            ["stays at one server"],
            runs,
            || during(&mut lab, [(Fallback::Never, 0)], ForwardingLab::deploy),
        )?;
        lab.end()
    })
}

pub(crate) fn death(program: &Path, runs: usize) -> Result<()> {
    println!("{HEADING}");
    side_by_side(
        [("server death, forwarding", Some(Forward::default())), ("server death, plain DNS", None)],
        |(fault, forward)| {
            let mut lab = ForwardingLab::begin(program, forward)?;
            let names = [
                "next address after a timeout",
                "next address on refusal",
                "never the next address",
                "prefers another server",
            ];
            measure(fault, names, runs, || {
                let [holder, other, _] = lab.until_settled()?;
                let visitors = [
                    (Fallback::AfterTimeout, holder),
                    (Fallback::OnRefusal, holder),
                    (Fallback::Never, holder),
                    (Fallback::Never, other),
                ];
                let seen = during(&mut lab, visitors, |lab| lab.stage().lose_host(holder))?;
                lab.stage().return_host(holder).map(|()| seen)
            })?;
            lab.end()
        },
    )
}

/// For measurements that mostly wait.
fn side_by_side<T: Send>([one, other]: [T; 2], run: impl Fn(T) -> Result<()> + Sync) -> Result<()> {
    std::thread::scope(|scope| {
        let second = scope.spawn(|| run(other));
        run(one).and(second.join().map_err(|_| anyhow!("a measurement panicked"))?)
    })
}

/// Prints one row for each visitor.
fn measure<const N: usize>(
    fault: &str,
    visitors: [&str; N],
    runs: usize,
    mut run: impl FnMut() -> Result<[Seen; N]>,
) -> Result<()> {
    let all = (1..=runs)
        .map(|number| run().inspect(|_| eprintln!("{fault}: {number} of {runs}")))
        .collect::<Result<Vec<_>>>()?;
    for (place, visitor) in visitors.into_iter().enumerate() {
        let mut seen: Vec<&Seen> = all.iter().filter_map(|run| run.get(place)).collect();
        seen.sort_by_key(|seen| seen.gap);
        let [median, max] =
            [seen.get(runs / 2), seen.last()].map(|seen| seen.map_or(0, |seen| seen.gap.as_millis()));
        let (failed, served) =
            seen.iter().fold((0, 0), |(failed, served), seen| (failed + seen.failed, served + seen.served));
        println!("| {fault} | {visitor} | {median} ms | {max} ms | {failed} of {} |", failed + served);
    }
    Ok(())
}

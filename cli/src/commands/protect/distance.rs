//! Says what the distance between the web servers costs an application that writes.

use crate::agreement::Agreement;
use crate::commands::shared::session::Session;
use crate::output::note;
use crate::progress::during;
use std::time::Duration;
use stead_proto::id::Name;

/// Beyond one continent.
const FAR_MS: u32 = 50;
/// The agents report an average, which a copy that has just ended raises for a moment.
const LOOKS: usize = 4;
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn tell_cost_of_writes(session: &Session, first: &Name, standby: &Name) {
    let measure = async {
        let mut shortest_us = u32::MAX;
        for _ in 0..LOOKS {
            let answers = session.ask_again().await;
            shortest_us =
                shortest_us.min(round_trip_of_commits_us(&Agreement::of(&answers), first, standby)?);
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Some(shortest_us)
    };
    if let Some(us) = during("measuring the distance to the standby", measure).await {
        note(&cost(first.as_str(), standby.as_str(), us));
    }
}

/// Files are copied after their writes, so only a database waits.
fn round_trip_of_commits_us(mesh: &Agreement<'_>, first: &Name, standby: &Name) -> Option<u32> {
    let state = mesh.state().filter(|state| !state.site.databases.is_empty())?;
    let (first, standby) = (state.member_named(first.as_str())?, state.member_named(standby.as_str())?);
    Some(mesh.recent_report_of(first.id)?.reach_of(standby.id)?.rtt_us).filter(|us| *us > 0)
}

fn cost(first: &str, standby: &str, round_trip_us: u32) -> String {
    let ms = round_trip_us.div_ceil(1_000);
    let advice =
        if ms > FAR_MS { " If that is too slow, replace the standby with a nearer one." } else { "" };
    format!(
        "A round trip between {first} and {standby} takes about {ms} ms. Each commit now waits that long for its copy, so a page with ten \
         commits takes {} ms longer.{advice}",
        ms * 10
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_distant_standby_gets_advice() {
        assert!(cost("web1", "web2", 19_400).ends_with("ten commits takes 200 ms longer."));
        assert!(cost("web1", "web2", 90_000).contains("900 ms longer. If that is too slow"));
    }
}

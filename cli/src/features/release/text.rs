//! The text of `stead sync`.

use super::json::{Releases, Server, SyncResult};

/// Of each server. `--json` has more.
const SHOWN_MAX: usize = 40;

pub(super) fn render(releases: &Releases) -> String {
    let (mut text, from) = (String::new(), &releases.from);
    for server in &releases.servers {
        let Server { node, differences, difference_count: count, .. } = server;
        let mut line = |line: String| text.extend([line, "\n".into()]);
        match (server.result, &server.failure) {
            (_, Some(why)) => line(format!("The sync has failed on {node}: {why}.")),
            (Some(SyncResult::Installed), _) => {
                line(format!("{node} has installed the release, and its pages work."))
            }
            (Some(_), _) if releases.is_rehearsed => line(format!(
                "{node} has installed the release, and rehearses it next. `stead away` waits for the result."
            )),
            (Some(_), _) => line(format!(
                "{node} has installed the release, but has fetched no page. Test it with `stead drill`."
            )),
            (None, None) => {}
        }
        if let Some(problem) = &server.problem {
            line(format!("{node} {problem}."));
        } else if *count > 0 && server.failure.is_none() {
            line(format!("{node} differs from {from}:"));
            differences.iter().take(SHOWN_MAX).for_each(|it| line(format!("  {:<8} {}", it.kind, it.name)));
            let more = usize::try_from(*count).unwrap_or(usize::MAX).saturating_sub(SHOWN_MAX);
            if more > 0 {
                line(format!("  and {more} more"));
            }
            if server.result.is_some() {
                line("If the application writes these itself, add them to `ignore` in [release].".into());
            }
        } else if *count == 0 && node != from && server.result.is_none() {
            line(format!("{node} has the release of {from}."));
        }
    }
    if releases.approved {
        text.push_str(&format!("The release of {from} is approved: a rebuilt server would get it.\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::view::releases;
    use super::*;
    use crate::agreement::Agreement;
    use crate::json::Document as _;
    use stead_proto::features::release::listing::{Difference, DifferenceKind};
    use stead_proto::features::release::{Comparison, Ending};
    use stead_proto::id::NodeId;

    #[test]
    fn differences_results_and_silent_servers_are_named() {
        let answers = crate::sample::healthy();
        let mut state = Agreement::of(&answers).state().unwrap().clone();
        state.site.release = Some(Box::default());
        let differences = vec![Difference { name: "/srv/\x1b[2Japp.py".into(), kind: DifferenceKind::Newer }];
        let differs = Comparison { differences, count: 1, ..Comparison::default() };
        let comparisons = [(NodeId(1), Comparison::default()), (NodeId(2), differs)].into();
        let after = |ending: Option<Ending>| {
            releases(
                &state,
                NodeId(1),
                &comparisons,
                &ending.map(|ending| (NodeId(2), ending)).into_iter().collect(),
            )
        };
        let texts = [None, Some(Ending::Untested), Some(Ending::Failed("it stopped responding".into()))]
            .map(|it| render(&after(it)));
        insta::assert_snapshot!(format!("{}\n{:#}", texts.join("\n"), after(Some(Ending::Tested)).to_json()));
    }
}

//! `stead status`. Its JSON and text are in [`crate::show`], because `stead watch` prints them too.

use super::shared::session::{Global, Session, on_runtime};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::{Document, Health, Mesh, Takeover};
use crate::output::{self, Output};
use crate::words::now_unix_ms;
use crate::{findings, render, view};
use clap::Args;
use serde::Serialize;

/// Show whether the site is up, and would survive a failure
#[derive(Debug, Args)]
#[command(after_long_help = "\
The first line shows the health: `ok`, `degraded` (something needs attention) or `no quorum` (no majority of the voters agrees, so nothing
can be changed). The next say where the site is served, which server could take over, what that would lose, and how old the backups are.
Then come what to do, the most urgent first, and what was not checked. The exit code is 0 for `ok`, and 3 otherwise.

`stead nodes --help` and `stead endpoints --help` explain the columns of --all.

Examples:
  stead status
  stead status --all
  stead status --json | jq -r .health     # ok, degraded or no-quorum")]
pub(super) struct StatusArgs {
    /// Show the tables of all servers, endpoints, pages, data and open incidents
    #[arg(long)]
    all: bool,
}

/// `status`.
#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    mesh: Mesh,
    takeovers: Vec<Takeover>,
}

impl Document for Status {
    const KIND: &'static str = Mesh::KIND;
}

pub(super) fn run(args: &StatusArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    let is_overview = !args.all && !output.is_json();
    if is_overview && let Some(step) = Session::step_of_protect(global) {
        let line = findings::protect_is_running(&step).line();
        output::text(&format!("{line}\n\n`stead status --all` shows the mesh as it is so far.\n"))?;
        return Ok(Exit::Degraded);
    }
    on_runtime(Session::open(global, *output)?, async |session| ask(session, args).await)
}

async fn ask(session: &Session, args: &StatusArgs) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let status = Status { mesh: view::mesh(&agreement), takeovers: view::takeovers(&agreement) };
    let (paint, now_unix_ms) = (session.output.paint, now_unix_ms());
    session.output.document(&status, |Status { mesh, takeovers }| {
        if args.all {
            render::status(mesh, paint, now_unix_ms)
        } else {
            render::overview(mesh, takeovers, paint, now_unix_ms)
        }
    })?;
    Ok(match status.mesh.health {
        Health::Ok => Exit::Ok,
        Health::Degraded | Health::NoQuorum => Exit::Degraded,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Answers;
    use crate::render::Paint;
    use crate::sample;
    use serde_json::json;
    use stead_proto::features::absence::Absence;
    use stead_proto::limits::DAY_MS;

    fn shown(answers: &Answers) -> String {
        render::status(&view::mesh(&Agreement::of(answers)), Paint::Plain, sample::NOW_UNIX_MS)
    }

    #[test]
    fn status_of_a_healthy_mesh() {
        insta::assert_snapshot!(shown(&sample::healthy()));
    }

    #[test]
    fn status_with_a_silent_node() {
        insta::assert_snapshot!(shown(&sample::silent(&[2])));
    }

    #[test]
    fn a_mesh_is_not_ok_while_its_third_voter_has_no_vote_yet() {
        let mut answers = sample::healthy();
        for node in 1..=3 {
            let voters = &mut sample::status(&mut answers, node).state.config.voters;
            voters.retain(|voter| voter.0 != 2);
        }
        let mesh = view::mesh(&Agreement::of(&answers));
        assert_eq!(mesh.health, crate::json::Health::Degraded);
        insta::assert_snapshot!(mesh.advice.join("\n"), @"b has no vote yet, so the site may not survive the loss of a server. It votes once it has been up to date for `promote_after`, which is 30 s by default.");
    }

    #[test]
    fn status_without_a_quorum() {
        insta::assert_snapshot!(shown(&sample::silent(&[2, 3])));
    }

    #[test]
    fn status_when_nobody_answers() {
        insta::assert_snapshot!(shown(&sample::silent(&[1, 2, 3])));
    }

    #[test]
    fn status_with_a_node_that_disagrees() {
        insta::assert_snapshot!(shown(&sample::disagreeing(2)));
    }

    #[test]
    fn status_with_the_holding_page() {
        insta::assert_snapshot!(shown(&sample::holding_page()));
    }

    #[test]
    fn status_with_a_standby_that_has_other_pages() {
        insta::assert_snapshot!(shown(&sample::wrong_standby()));
    }

    #[test]
    fn status_with_floods_in_and_out() {
        insta::assert_snapshot!(shown(&sample::flooded()));
    }

    #[test]
    fn status_with_a_node_that_was_cut_off() {
        insta::assert_snapshot!(shown(&sample::cut_off()));
    }

    #[test]
    fn status_without_a_leader() {
        insta::assert_snapshot!(shown(&sample::leaderless()));
    }

    #[test]
    fn status_with_a_node_that_its_peers_refuse() {
        insta::assert_snapshot!(shown(&sample::refused()));
    }

    #[test]
    fn status_with_two_holders() {
        insta::assert_snapshot!(shown(&sample::contested()));
    }

    #[test]
    fn a_voter_that_cannot_vote_yet_is_a_problem() {
        let mut answers = sample::healthy();
        sample::status(&mut answers, 2).votes_in_ms = 3_200;
        insta::assert_snapshot!(shown(&answers));
        assert_eq!(view::mesh(&Agreement::of(&answers)).health, crate::json::Health::Degraded);
    }

    #[test]
    fn an_absence_is_shown_and_is_no_problem() {
        let mut answers = sample::healthy();
        let until_unix_ms = sample::NOW_UNIX_MS + 21 * DAY_MS;
        for node in 1..=3 {
            let absence =
                Absence { index: 100, by: sample::name("ann"), until_unix_ms, rebuilds: 2, silence: None };
            sample::status(&mut answers, node).state.absence = Some(absence);
        }
        insta::assert_snapshot!(shown(&answers).lines().nth(1).unwrap(), @"ann is away until 2027-02-05 08:00:00Z; run `stead away --end` before you work on a server");
        let json = view::mesh(&Agreement::of(&answers)).to_json();
        assert_eq!(
            json["absence"],
            json!({"by": "ann", "until_unix_ms": until_unix_ms, "rebuilds": 2, "unanswered_incident": null})
        );
        assert_eq!(json["health"], "ok");
    }

    #[test]
    fn only_status_words_are_coloured() {
        let mesh = view::mesh(&Agreement::of(&sample::silent(&[2])));
        let coloured = render::status(&mesh, Paint::Colour, sample::NOW_UNIX_MS);
        assert!(coloured.contains("\x1b[33mdegraded\x1b[0m") && coloured.contains("\x1b[31msilent\x1b[0m"));
        let bare =
            ["\x1b[32m", "\x1b[33m", "\x1b[31m", "\x1b[0m"].iter().fold(coloured, |t, c| t.replace(c, ""));
        assert_eq!(bare, render::status(&mesh, Paint::Plain, sample::NOW_UNIX_MS));
    }

    #[test]
    fn the_json_of_a_status_keeps_its_shape() {
        let mesh = view::mesh(&Agreement::of(&sample::silent(&[2])));
        insta::assert_snapshot!(format!("{:#}", mesh.to_json()));
    }
}

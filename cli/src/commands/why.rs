//! `stead why`. Its JSON and text are in [`crate::show`], because `stead watch` prints them too.

use super::shared::lookup::no_such_endpoint;
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::words::now_unix_ms;
use crate::{render, view};
use clap::Args;
use stead_proto::id::Name;

/// Explain why a server serves an endpoint, and which would be next
#[derive(Debug, Args)]
#[command(after_long_help = "\
It shows the last move of the endpoint and its cause, and lists all servers in takeover order. VERDICT is
`holds` (serves it now), `next` (would take over first), `able` (could take over after that) or `unable`, with
the reason.

Examples:
  stead why www
  stead why www --json | jq '.candidates[] | select(.verdict == \"unable\")'")]
pub(super) struct WhyArgs {
    /// The endpoint
    endpoint: Name,
}

pub(super) async fn run(session: &Session, args: &WhyArgs) -> Result<Exit, Failure> {
    let endpoint = &args.endpoint;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let why = view::why(&agreement, endpoint).ok_or_else(|| no_such_endpoint(state, endpoint))?;
    let paint = session.output.paint;
    session.output.document(&why, |why| render::why(why, paint, now_unix_ms()))?;
    Ok(exit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Answers;
    use crate::json::Document;
    use crate::render::Paint;
    use crate::sample;

    fn explained(answers: &Answers) -> String {
        let found = view::why(&Agreement::of(answers), &sample::name("www")).unwrap();
        render::why(&found, Paint::Plain, sample::NOW_UNIX_MS)
    }

    #[test]
    fn why_in_a_healthy_mesh() {
        insta::assert_snapshot!(explained(&sample::healthy()));
    }

    #[test]
    fn why_with_a_silent_successor() {
        insta::assert_snapshot!(explained(&sample::silent(&[2])));
    }

    #[test]
    fn why_with_the_service_down_everywhere() {
        insta::assert_snapshot!(explained(&sample::holding_page()));
    }

    #[test]
    fn the_json_of_a_why_keeps_its_shape() {
        let answers = sample::silent(&[2]);
        let found = view::why(&Agreement::of(&answers), &sample::name("www")).unwrap();
        insta::assert_snapshot!(format!("{:#}", found.to_json()));
    }
}

//! `stead why`. Its JSON and text are in [`crate::show`], because `stead watch` prints them too.

use super::shared::lookup::no_such_endpoint;
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::features::database;
use crate::json::{Database, Document, Incident};
use crate::words::now_unix_ms;
use crate::{render, view};
use clap::Args;
use serde::Serialize;
use stead_proto::id::Name;
use stead_proto::incident::IncidentKind;
use stead_proto::state::State;

/// Explain why a server serves an endpoint, and which would be next
#[derive(Debug, Args)]
#[command(after_long_help = "\
It shows the last move of the endpoint and its cause, and lists all servers in takeover order. VERDICT is
`holds` (serves it now), `next` (would take over first), `able` (could take over after that) or `unable`, with
the reason. For a database, it shows the copies that could take over, and its last incident.

Examples:
  stead why www
  stead why www --json | jq '.candidates[] | select(.verdict == \"unable\")'")]
pub(super) struct WhyArgs {
    /// The endpoint, or a database
    endpoint: Name,
}

/// `why` for a database.
#[derive(Serialize)]
struct WhyDatabase {
    database: Database,
    /// The endpoint that its primary follows.
    follows: Option<String>,
    /// The last one, which says how the primary was chosen.
    incident: Option<Incident>,
}

impl Document for WhyDatabase {
    const KIND: &'static str = "why-database";
}

pub(super) async fn run(session: &Session, args: &WhyArgs) -> Result<Exit, Failure> {
    let endpoint = &args.endpoint;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let (paint, now) = (session.output.paint, now_unix_ms());
    if let Some(why) = view::why(&agreement, endpoint) {
        return session.output.document(&why, |why| render::why(why, paint, now)).map(|()| exit);
    }
    let why = why_database(&agreement, state, endpoint).ok_or_else(|| no_such_endpoint(state, endpoint))?;
    session.output.document(&why, |WhyDatabase { database, follows, incident }| {
        let follows = follows
            .iter()
            .map(|name| format!("The primary follows endpoint {name}, if the copy there could take over."));
        let notes = Vec::from_iter(database.problems.iter().cloned().chain(follows));
        let incident = incident
            .as_ref()
            .map(|found| format!("\n{}", render::incident(found, paint, now)))
            .unwrap_or_default();
        database::text::table(std::slice::from_ref(database), paint) + &render::advice(&notes) + &incident
    })?;
    Ok(exit)
}

fn why_database(agreement: &Agreement<'_>, state: &State, name: &Name) -> Option<WhyDatabase> {
    let incidents =
        state.incidents.iter().filter(|incident| incident.matter == IncidentKind::Database(name.clone()));
    Some(WhyDatabase {
        database: database::view::databases(agreement)
            .into_iter()
            .find(|database| database.name == name.as_str())?,
        follows: state.site.databases.get(name)?.endpoint.as_ref().map(Name::to_string),
        incident: incidents.max_by_key(|incident| incident.id).map(|found| view::incident(state, found)),
    })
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

//! Asks servers for their listeners, logins and changed files.

use super::session::Session;
use crate::agreement::Answers;
use crate::ask::ask_each;
use crate::exit::Failure;
use crate::progress;
use std::collections::BTreeMap;
use stead_proto::admin::{Answer, Request};
use stead_proto::id::{Name, NodeId};
use stead_proto::report::inspection::Inspection;

/// Those of the servers that have answered directly. One of an older release is left out.
pub(crate) async fn of_all(session: &Session, answers: &Answers) -> BTreeMap<NodeId, Inspection> {
    let direct = answers.iter().filter(|(_, heard)| heard.answer.is_ok() && heard.via.is_none());
    ask(session, answers, direct.map(|(id, _)| *id)).await
}

pub(crate) async fn of_one(
    session: &Session,
    answers: &Answers,
    id: NodeId,
    name: &Name,
) -> Result<Inspection, Failure> {
    ask(session, answers, [id]).await.remove(&id).ok_or_else(|| {
        Failure::Failed(format!(
            "cannot ask {name} from here. `stead nodes` shows whether it answers, and with which release"
        ))
    })
}

async fn ask(
    session: &Session,
    answers: &Answers,
    nodes: impl IntoIterator<Item = NodeId>,
) -> BTreeMap<NodeId, Inspection> {
    let asked = ask_each(&session.access, answers, nodes, &Request::Inspect, session.order_within());
    let inspection = |(id, answer)| if let Answer::Inspection(it) = answer { Some((id, *it)) } else { None };
    progress::during("inspecting the servers", asked).await.into_iter().filter_map(inspection).collect()
}

//! Planned moves of a site with files. One that would leave changes behind is refused, or called off by the holder.

use super::change::{ask_until, order, until};
use super::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::Failure;
use crate::json::Verdict;
use crate::view;
use crate::words::terminal_safe;
use std::time::Duration;
use stead_proto::features::files::handover::{ORDERED_SEND_MAX, Obstacle};
use stead_proto::features::jobs::permits::FINISH_MAX;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;

/// A holder has handed over or called the move off by then.
pub(crate) const DECIDED_WITHIN: Duration =
    Duration::from_millis(FINISH_MAX.as_ms() + ORDERED_SEND_MAX.as_ms() + 10_000);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) endpoint: Name,
    pub(crate) to: NodeId,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Moved,
    /// The holder was lost meanwhile, or had to go. The last changes may have stayed there.
    CutShort,
    /// With the holder's reason.
    CalledOff(String),
}

impl Move {
    /// Those that take the site's files off a server.
    pub(crate) fn all_from(agreement: &Agreement<'_>, node: NodeId) -> Result<Vec<Self>, Failure> {
        let Some(state) = agreement.state().filter(|state| !state.site.files.is_empty()) else {
            return Ok(Vec::new());
        };
        let mut all = Vec::new();
        for endpoint in state.site.endpoints.keys() {
            if agreement.holding(endpoint).holder != Some(node) {
                continue;
            }
            let candidates = view::why(agreement, endpoint).map(|why| why.candidates).unwrap_or_default();
            let next = candidates.iter().find(|candidate| candidate.verdict == Verdict::Next);
            match next.and_then(|next| state.member_named(&next.node)) {
                Some(next) => all.push(Self { endpoint: endpoint.clone(), to: next.id }),
                None if state.site.files_written_by(endpoint).next().is_none() => {}
                None => {
                    return Err(Failure::Failed(format!(
                        "no server can take {endpoint} and its data over: `stead why {endpoint}` shows why. Nothing was changed"
                    )));
                }
            }
        }
        Ok(all)
    }

    pub(crate) fn act(&self) -> Act {
        Act::Move { endpoint: self.endpoint.clone(), to: self.to }
    }

    /// Orders it, and waits for its end.
    pub(crate) async fn carry_out(&self, session: &Session) -> Result<(), Failure> {
        self.check(session).await?;
        let done = order(session, self.act(), &session.ask().await, String::new()).await?;
        self.result_of(self.wait(session, done.index).await)
    }

    /// A move that has not ended is a failure too, because a drain that followed it could not be called off.
    pub(crate) fn result_of(&self, outcome: Option<Outcome>) -> Result<(), Failure> {
        match outcome {
            Some(Outcome::Moved) => Ok(()),
            Some(Outcome::CutShort) => Err(self.cut_short()),
            Some(Outcome::CalledOff(why)) => Err(self.called_off(&why)),
            None => Err(Failure::Unknown(format!("{} has not moved yet: see `stead status`", self.endpoint))),
        }
    }

    /// Fails if the reports show that something would stay behind. A server that is catching up gets a moment.
    pub(crate) async fn check(&self, session: &Session) -> Result<(), Failure> {
        let what = "waiting until the other server has all files";
        if until(session, what, |agreement| self.obstacle(agreement).is_none()).await {
            return Ok(());
        }
        let answers = session.ask_again().await;
        let agreement = Agreement::of(&answers);
        // Silence shows no obstacle either.
        state(&agreement)?;
        self.obstacle(&agreement).map_or(Ok(()), |why| Err(self.refused(&why)))
    }

    /// `order` is its log index, if the mesh has told that. `None` if the time runs out.
    pub(crate) async fn wait(&self, session: &Session, order: Option<u64>) -> Option<Outcome> {
        let answers = session.ask_again().await;
        let agreement = Agreement::of(&answers);
        let state = agreement.state();
        let has_files = state.is_some_and(|state| !state.site.files.is_empty());
        let within =
            if has_files { session.timeout().unwrap_or(DECIDED_WITHIN) } else { session.order_within() };
        let to = state.map(|state| state.name_of(self.to)).unwrap_or_default();
        let what = format!("waiting until {to} serves {}", self.endpoint);
        let has_ended = |agreement: &Agreement<'_>| self.outcome(agreement, order).is_some();
        let answers = ask_until(session, within, &what, has_ended).await?;
        self.outcome(&Agreement::of(&answers), order)
    }

    /// A move counts as called off once the log names the holder again, so that the next command finds all in order.
    pub(crate) fn outcome(&self, agreement: &Agreement<'_>, order: Option<u64>) -> Option<Outcome> {
        let holding = agreement.holding(&self.endpoint);
        let plan = agreement.state()?.plans.get(&self.endpoint)?;
        let order = order.unwrap_or(plan.origin());
        let problem_of = |node| agreement.recent_report_of(node)?.called_off(&self.endpoint, order);
        if holding.agreed && holding.serving == [self.to].into() {
            return Some(if problem_of(self.to).is_some() { Outcome::CutShort } else { Outcome::Moved });
        }
        let holder = plan.seats.first().filter(|seat| seat.node != self.to)?.node;
        Some(Outcome::CalledOff(terminal_safe(problem_of(holder)?)))
    }

    pub(crate) fn cut_short(&self) -> Failure {
        Failure::Failed(format!(
            "{} has moved, but its last holder was lost or overloaded before it had handed over, so the last changes may be \
             missing. That server keeps them, and `stead status` says where once it answers",
            self.endpoint
        ))
    }

    pub(crate) fn called_off(&self, why: &str) -> Failure {
        let endpoint = &self.endpoint;
        Failure::Failed(format!(
            "the move of {endpoint} was called off: {why}. It stays where it was. {}",
            self.advice()
        ))
    }

    fn refused(&self, why: &str) -> Failure {
        let endpoint = &self.endpoint;
        Failure::Failed(format!(
            "a move of {endpoint} could lose data: {why}. Nothing was changed. {}",
            self.advice()
        ))
    }

    fn advice(&self) -> String {
        format!("`stead move {} --to SERVER --force` moves it without the last changes", self.endpoint)
    }

    fn obstacle(&self, agreement: &Agreement<'_>) -> Option<String> {
        let state = agreement.state()?;
        let holder = agreement.holding(&self.endpoint).holder?;
        let (from, to) = (agreement.recent_report_of(holder)?, agreement.recent_report_of(self.to)?);
        for (name, spec) in &state.site.files {
            let is_copied = state.files_servers(name).contains(&self.to)
                && state.files_sources(name, self.to).contains(&holder);
            if !is_copied || spec.writer().is_some_and(|writer| *writer != self.endpoint) {
                continue;
            }
            let [sent, taken] = [from, to].map(|report| report.files.get(name).cloned().unwrap_or_default());
            let obstacle = if sent.is_held && spec.writer().is_some() {
                Obstacle::Held
            } else if sent.has_no_copy() {
                Obstacle::CannotRead
            } else if taken.waiting == 0 && taken.behind_ms.contains_key(&holder) {
                continue;
            } else if taken.problem.is_some() {
                Obstacle::CannotTake
            } else {
                Obstacle::Slow
            };
            return Some(obstacle.explain(name, &state.name_of(self.to)));
        }
        None
    }
}

/// Moves the site's files off a server. A drain alone cannot be called off.
pub(crate) async fn move_files_off(session: &Session, node: NodeId) -> Result<(), Failure> {
    let all = Move::all_from(&Agreement::of(&session.ask().await), node)?;
    for planned in all {
        planned.carry_out(session).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;
    use crate::sample;
    use stead_proto::report::upkeep::CalledOff;

    #[test]
    fn only_a_move_that_has_arrived_lets_the_next_step_begin() {
        let answers = sample::healthy();
        let agreement = Agreement::of(&answers);
        let holder = agreement.holding(&sample::name("www")).holder.unwrap();
        let exit = |to| {
            let planned = Move { endpoint: sample::name("www"), to };
            planned.result_of(planned.outcome(&agreement, None)).map_err(|failure| failure.exit())
        };
        assert_eq!(exit(holder), Ok(()));
        assert_eq!(exit(NodeId(holder.0 % 3 + 1)), Err(Exit::Unknown));
    }

    #[test]
    fn a_move_that_has_arrived_without_its_handover_fails() {
        let (mut answers, endpoint) = (sample::healthy(), sample::name("www"));
        let to = Agreement::of(&answers).holding(&endpoint).holder.unwrap();
        let report = &mut answers.get_mut(&to).unwrap().answer.as_mut().unwrap().own;
        let problem = CalledOff { order: 7, why: String::new() };
        report.upkeep.get_or_insert_default().called_off.insert(endpoint.clone(), problem);
        let outcome =
            |order| Move { endpoint: endpoint.clone(), to }.outcome(&Agreement::of(&answers), Some(order));
        assert_eq!([7, 8].map(outcome), [Some(Outcome::CutShort), Some(Outcome::Moved)]);
    }
}

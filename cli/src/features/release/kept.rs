//! `stead sync --list` and `stead sync --back`: the releases that the servers keep.

use super::json::Releases;
use super::text;
use super::waiting::finish;
use crate::agreement::Agreement;
use crate::commands::shared::change::{confirm, order};
use crate::commands::shared::session::{Session, settled_state};
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::Outcome;
use crate::render::{Paint, Table};
use crate::words::{date, list};
use serde::Serialize;
use std::collections::BTreeSet;
use stead_proto::features::release::FOLLOW_SINCE;
use stead_proto::id::Name;
use stead_proto::order::Act;
use stead_proto::state::State;

/// `sync --list`.
#[derive(Debug, Serialize)]
pub(crate) struct KeptReleases {
    /// The oldest first.
    releases: Vec<KeptRelease>,
}

#[derive(Debug, Serialize)]
struct KeptRelease {
    /// For `--back`.
    number: u64,
    unix_ms: u64,
    from: String,
    /// Otherwise it has followed by itself.
    signed: bool,
    approved: bool,
    /// The servers that have installed it last.
    installed_on: Vec<String>,
}

impl Document for KeptReleases {
    const KIND: &'static str = "kept-releases";
}

impl Outcome for KeptReleases {
    fn text(&self, paint: Paint) -> String {
        if self.releases.is_empty() {
            return "No release is kept yet. Run `stead sync`.\n".into();
        }
        let mut table = Table::new(["release", "time", "from", "came", "installed on"]);
        for it in &self.releases {
            let came = if it.signed { "by `stead sync`" } else { "by itself" };
            table.row([
                it.number.to_string(),
                date(it.unix_ms),
                it.from.clone(),
                came.into(),
                it.installed_on.join(", "),
            ]);
        }
        table.render(paint)
    }

    fn exit(&self) -> Exit {
        Exit::Ok
    }
}

pub(super) async fn all(session: &Session) -> Result<KeptReleases, Failure> {
    Ok(KeptReleases { releases: kept(settled_state(&Agreement::of(&session.ask().await))?)? })
}

/// Without a `number`, to the release before the approved one.
pub(super) async fn go_back(session: &Session, number: Option<u64>, yes: bool) -> Result<Releases, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let state = settled_state(&agreement)?;
    let changed = state
        .trusted()
        .filter(|node| agreement.recent_report_of(*node).is_some_and(|it| it.release_change().is_some()));
    let (changed, all) = (Vec::from_iter(changed.map(|node| state.name_of(node))), kept(state)?);
    let release = choose(&all, number, !changed.is_empty()).ok_or_else(|| {
        Failure::Failed("no such release is kept: `stead sync --list` shows those that are".into())
    })?;
    let loss = if changed.is_empty() {
        String::new()
    } else {
        format!(" What has changed on {} since its last sync is lost.", list(&changed))
    };
    let question = format!(
        "All servers will get release {} of {}, one after another, and the site moves for that.{loss} The data stays as it is: no migration is undone.",
        release.number,
        date(release.unix_ms)
    );
    confirm(&question, yes).await?;
    install(session, state, Act::SyncKept { release: release.number, on: BTreeSet::new() }).await
}

/// Gives a new server the approved release. Returns `false` for a site in which nothing follows, or that has none.
pub(crate) async fn install_approved(session: &Session, server: &Name) -> Result<bool, Failure> {
    let answers = session.ask().await;
    let state = settled_state(&Agreement::of(&answers))?;
    let approved = state.releases.approved.filter(|_| state.site.follows());
    let Some((approved, member)) = approved.zip(state.member_named(server.as_str())) else {
        return Ok(false);
    };
    let releases =
        install(session, state, Act::SyncKept { release: approved.index, on: [member.id].into() }).await?;
    if releases.has_failed {
        Err(Failure::Failed(text::render(&releases).trim_end().into()))
    } else {
        Ok(true)
    }
}

async fn install(session: &Session, state: &State, act: Act) -> Result<Releases, Failure> {
    let index = order(session, act, &session.ask().await, String::new()).await?.index;
    finish(session, state.release_reference().unwrap_or_default(), index).await
}

/// A deployment that has not followed is taken back by the approved release itself.
fn choose(all: &[KeptRelease], number: Option<u64>, has_changed: bool) -> Option<&KeptRelease> {
    if let Some(number) = number {
        return all.iter().find(|it| it.number == number);
    }
    let approved = all.iter().position(|it| it.approved)?;
    all.get(approved.checked_sub(usize::from(!has_changed))?)
}

fn kept(state: &State) -> Result<Vec<KeptRelease>, Failure> {
    if state.version < FOLLOW_SINCE {
        return Err(Failure::Failed(format!(
            "earlier releases are kept from mesh version {FOLLOW_SINCE} on. Upgrade all servers"
        )));
    }
    let all = state.releases.kept.iter().map(|kept| {
        let servers = state.releases.had.iter().filter(|(_, had)| had.index == kept.release.index);
        KeptRelease {
            number: kept.release.index,
            unix_ms: kept.unix_ms,
            from: state.name_of(kept.from),
            signed: kept.release.is_signed(),
            approved: Some(kept.release) == state.releases.approved,
            installed_on: servers.map(|(node, _)| state.name_of(*node)).collect(),
        }
    });
    Ok(all.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_means_the_last_release_that_the_holder_does_not_run() {
        let release = |number| KeptRelease {
            number,
            unix_ms: 0,
            from: "a".into(),
            signed: true,
            approved: number == 20,
            installed_on: Vec::new(),
        };
        let all = [10, 20, 30].map(release);
        let chosen = |all, number, has_changed| choose(all, number, has_changed).map(|it| it.number);
        assert_eq!([chosen(&all, None, false), chosen(&all, None, true)], [Some(10), Some(20)]);
        assert_eq!([chosen(&all, Some(30), false), chosen(&all, Some(5), false)], [Some(30), None]);
        assert_eq!(chosen(&all[1..], None, false), None);
    }
}

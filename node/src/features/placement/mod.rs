//! Tells the core whether somebody is at work on this server, and tells operators and visitors that the site is elsewhere.

mod connections;
mod login_message;
mod visitors;

use std::collections::BTreeSet;
use std::time::Duration;

use stead_proto::id::Name;
use stead_proto::mesh::Observation;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::Context;
use crate::host::Root;
use crate::host::work::{self, Work};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// `held` has the endpoints that this server holds.
pub(crate) async fn run(context: Context, held: watch::Receiver<BTreeSet<Name>>) {
    tokio::join!(
        watch_work(context.clone(), held.clone()),
        visitors::watch(context.clone(), held.clone()),
        login_message::keep(context.clone()),
        connections::reset_after_moves(context, held)
    );
}

async fn watch_work(mut context: Context, held: watch::Receiver<BTreeSet<Name>>) {
    let (mut published, mut had_cron_job) = (false, false);
    loop {
        let state = context.state_where(|state| !state.site.placement.is_empty()).await;
        let is_holder = !held.borrow().is_empty();
        let work = if is_holder {
            spawn_blocking(|| work::under_way(&Root::of_this_server())).await.unwrap_or_default()
        } else {
            None
        };
        // During an absence, a login is a forgotten one.
        let is_under_way = work.is_some_and(|work| work == Work::Tool || state.absence.is_none());
        if std::mem::replace(&mut published, is_under_way) != is_under_way {
            context.publish(Observation::Work(is_under_way)).await;
        }
        let may_return =
            held.borrow().iter().any(|name| state.home_of(name).is_some_and(|home| home != context.me));
        let has_cron_job = may_return
            && spawn_blocking(|| work::has_cron_job(&Root::of_this_server())).await.unwrap_or_default();
        if std::mem::replace(&mut had_cron_job, has_cron_job) != has_cron_job {
            context.publish(Observation::CronJob(has_cron_job)).await;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

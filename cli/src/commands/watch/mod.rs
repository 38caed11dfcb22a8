//! `stead watch`: the live status of the mesh.
//!
//! On a terminal it is interactive ([`crate::live`]). Otherwise it prints the status after each change, or
//! with `--json` one line per change.

mod facts;
mod screen;

use super::shared::session::Session;
use crate::agreement::{Agreement, Answers};
use crate::arg_values::time;
use crate::exit::{Exit, Failure};
use crate::json::Mesh;
use crate::live::{Asked, Key, Live};
use crate::output::{Output, printable, text};
use crate::words::{date, now_unix_ms};
use crate::{render, view};
use clap::Args;
use crossterm::event::{Event, EventStream};
use futures_util::StreamExt as _;
use screen::Screen;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

/// How often the displayed ages are refreshed.
const TICK: Duration = Duration::from_secs(1);

/// Show the health of the mesh live
#[derive(Debug, Args)]
#[command(after_long_help = "\
Keys: arrows or Tab select, Enter shows details, a digit shows that server, ? shows all keys, q quits. It also works over a slow
connection: the second line shows how old the data is, and a server that you cannot reach is shown as the others see it. Without
a terminal, and with --json, it prints each change.

Examples:
  stead watch
  stead watch --interval 5s       # less traffic
  stead watch --json | jq -c 'select(.fact | startswith(\"endpoint.\"))'")]
pub(super) struct WatchArgs {
    /// How often to update
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = time)]
    interval: Duration,
}

pub(super) async fn run(session: &Session, args: &WatchArgs) -> Result<Exit, Failure> {
    let every = args.interval;
    if !session.output.is_json()
        && let Some(screen) = Screen::open(session.output.paint)
    {
        return live(session, every, screen).await;
    }
    tokio::select! {
        ended = follow(session, every) => ended,
        // Ctrl-C is the normal exit.
        _ = tokio::signal::ctrl_c() => Ok(Exit::Ok),
    }
}

async fn live(session: &Session, every: Duration, mut screen: Screen) -> Result<Exit, Failure> {
    let cannot = |error| Failure::Failed(format!("cannot wait for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(cannot)?;
    let mut hang_up = signal(SignalKind::hangup()).map_err(cannot)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot)?;
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut live, mut events) = (Live::default(), EventStream::new());
    let mut asking = Box::pin(poll_at(session, Instant::now(), live.patience()));
    loop {
        let canvas = screen.show(&live, now_unix_ms())?;
        tokio::select! {
            (answers, asked_at, begun) = &mut asking => {
                live.take(&answers, asked_at);
                // Use a slow connection at most half of the time.
                let next = begun + every.max(begun.elapsed() * 2);
                asking = Box::pin(poll_at(session, next, live.patience()));
            }
            event = events.next() => match event {
                Some(Ok(Event::Key(key))) => {
                    if Key::of(key).is_some_and(|key| live.press(key, canvas, now_unix_ms())) {
                        return Ok(Exit::Ok);
                    }
                }
                // The next iteration redraws at the current terminal size.
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Ok(Exit::Ok),
            },
            _ = ticks.tick() => {}
            _ = terminate.recv() => return Ok(Exit::Ok),
            _ = hang_up.recv() => return Ok(Exit::Ok),
            _ = interrupt.recv() => return Ok(Exit::Ok),
        }
    }
}

/// Queries all nodes at `at`.
async fn poll_at(session: &Session, at: Instant, patience: Duration) -> (Answers, Asked, Instant) {
    sleep_until(at).await;
    let (begun, unix_ms) = (Instant::now(), now_unix_ms());
    let answers = session.ask_within(patience).await;
    let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    (answers, Asked { unix_ms, took_ms }, begun)
}

async fn follow(session: &Session, every: Duration) -> Result<Exit, Failure> {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before = BTreeMap::new();
    loop {
        ticks.tick().await;
        let answers = session.ask_again().await;
        let mesh = view::mesh(&Agreement::of(&answers));
        let (now, facts) = (now_unix_ms(), facts::facts(&mesh));
        let changes = facts::changes(&before, &facts, now);
        if session.output.is_json() {
            changes.iter().try_for_each(Output::line)?;
        } else if !changes.is_empty() {
            text(&format!("{}\n", frame(session, &mesh, now)))?;
        }
        before = facts;
    }
}

fn frame(session: &Session, mesh: &Mesh, now_unix_ms: u64) -> String {
    format!(
        "{}  (Ctrl-C to quit)\n{}",
        date(now_unix_ms),
        printable(&render::status(mesh, session.output.paint, now_unix_ms), session.output.paint)
    )
}

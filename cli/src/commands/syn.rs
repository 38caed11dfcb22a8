//! `stead syn`: the SYN traffic of all nodes, once or live.
//!
//! On a terminal, `--watch` redraws twice a second, even while a silent node delays the answers. Without a
//! terminal it prints again when anything but the rates changes. With `--json` it prints one line per poll.

use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::{Alarm, Syn, Traffic};
use crate::output::{Output, printable, text};
use crate::render::{Paint, Table, bars, traffic_findings};
use crate::view::{self, SAMPLES_MAX, Trace, Traces};
use crate::words::{date, now_unix_ms, span};
use clap::Args;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::time::Duration;
use stead_proto::limits::PATIENCE;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

const EVERY: Duration = Duration::from_millis(500);

/// Show new connections from and to each server, and SYN floods
#[derive(Debug, Args)]
#[command(after_long_help = "\
A SYN packet opens a TCP connection. Of the SYNs that a server sends, `cut` were blocked by its kernel, `forged` came from raw
or packet sockets, `unanswered` got no reply, and `targets` counts the addresses that they went to. Posture: `free` means
that connections are limited only by the ceiling in site.toml, `throttled` that the limit and the allow-list of [guard] apply,
and `no limit` that the kernel cannot limit them.

Examples:
  stead syn
  stead syn --watch            # updated twice a second, with a chart of the last 60 values
  stead syn --json | jq '.nodes[] | select(.flood != null) | [.node, .flood.targets]'
  stead syn --watch --json | jq -c '[.nodes[] | [.node, .out.syn, .inbound.syn]]'")]
pub(super) struct SynArgs {
    /// Update twice a second
    #[arg(long)]
    watch: bool,
}

pub(super) async fn run(session: &Session, args: &SynArgs) -> Result<Exit, Failure> {
    if args.watch { watch(session).await } else { once(session).await }
}

async fn once(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (_, exit) = state(&agreement)?;
    let paint = session.output.paint;
    session.output.document(&view::syn(&agreement), |syn| render(syn, paint, now_unix_ms()))?;
    Ok(exit)
}

async fn watch(session: &Session) -> Result<Exit, Failure> {
    tokio::select! {
        ended = follow(session) => ended,
        // Ctrl-C is the normal exit.
        _ = tokio::signal::ctrl_c() => Ok(Exit::Ok),
    }
}

async fn follow(session: &Session) -> Result<Exit, Failure> {
    let in_place = io::stdout().is_terminal() && !session.output.is_json();
    let _screen = in_place.then(Screen::open);
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut live, mut printed) = (Live::default(), BTreeMap::new());
    let mut asking = Box::pin(poll_at(session, Instant::now()));
    loop {
        tokio::select! {
            (syn, since) = &mut asking => {
                live.take(syn);
                asking = Box::pin(poll_at(session, since + EVERY));
                if session.output.is_json() {
                    Output::line(&live.syn)?;
                } else if !in_place {
                    let now = states(&live.syn);
                    if now != printed {
                        text(&format!("{}\n", live.frame(session, false)))?;
                    }
                    printed = now;
                }
            }
            _ = ticks.tick(), if in_place => text(&redrawn(&live.frame(session, true)))?,
        }
    }
}

/// Queries all nodes at `at`. Also returns when the query started.
async fn poll_at(session: &Session, at: Instant) -> (Syn, Instant) {
    sleep_until(at).await;
    let since = Instant::now();
    let answers = session.ask_again().await;
    (view::syn(&Agreement::of(&answers)), since)
}

/// The newest answers, and the rates so far.
#[derive(Debug, Default)]
struct Live {
    syn: Syn,
    traces: Traces,
    taken: Option<Instant>,
}

impl Live {
    fn take(&mut self, syn: Syn) {
        self.traces.add(&syn);
        (self.syn, self.taken) = (syn, Some(Instant::now()));
    }

    fn frame(&self, session: &Session, with_traces: bool) -> String {
        let now = now_unix_ms();
        if self.taken.is_none() {
            return format!("{}  (Ctrl-C to quit)\nasking all servers …\n", date(now));
        }
        let traces = if with_traces { self.traces.of(&self.syn) } else { Vec::new() };
        let gap = if traces.is_empty() { "" } else { "\n" };
        format!(
            "{}  (Ctrl-C to quit)\n{}{gap}{}",
            date(now),
            printable(&render(&self.syn, session.output.paint, now), session.output.paint),
            render_charts(&traces)
        )
    }
}

/// Overwrites the screen in place (cursor home, erase line ends, erase below), which avoids flicker and sends
/// few bytes.
fn redrawn(frame: &str) -> String {
    let lines: String = frame.lines().map(|line| format!("{line}\x1b[K\r\n")).collect();
    format!("\x1b[H{lines}\x1b[J")
}

/// A cleared screen without a cursor, until dropped.
struct Screen;

impl Screen {
    fn open() -> Self {
        let _ = write!(io::stdout().lock(), "\x1b[?25l\x1b[2J");
        Self
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let mut out = io::stdout().lock();
        let _ = write!(out, "\x1b[?25h").and_then(|()| out.flush());
    }
}

/// Each node's state without its rates. Without a terminal, a change here triggers new output.
fn states(syn: &Syn) -> BTreeMap<String, String> {
    let summary = |node: &Traffic| {
        let flood = node.flood.as_ref().map(|f| (f.began_unix_ms, f.ended_unix_ms, &f.targets, &f.programs));
        let attack = node.attack.as_ref().map(|a| (a.began_unix_ms, a.ended_unix_ms));
        let alarm = node.inbound.as_ref().map(|inbound| (inbound.alarm, inbound.shielded));
        let said: Vec<_> =
            node.detectors.iter().map(|detector| (detector.code, detector.level, detector.lost)).collect();
        format!("{:?}", (node.opinion, node.posture, flood, attack, alarm, said, &node.meddled))
    };
    syn.nodes.iter().map(|node| (node.node.clone(), summary(node))).collect()
}

fn render(syn: &Syn, paint: Paint, now_unix_ms: u64) -> String {
    let mut text = String::from("New connections (SYN packets) per second, from and to each server:\n\n");
    let mut table = Table::new([
        "node",
        "answer",
        "posture",
        "out",
        "cut",
        "forged",
        "unanswered",
        "targets",
        "most to",
        "in",
        "queue full",
        "alarm",
        "as of",
    ]);
    for node in &syn.nodes {
        table.row(row(node));
    }
    text.push_str(&table.render(paint));
    let printed: Vec<String> =
        syn.nodes.iter().filter_map(|node| findings(node, paint, now_unix_ms)).collect();
    if printed.is_empty() {
        text.push_str("\nNo detector reports a problem.\n");
    }
    text.push_str(&printed.concat());
    text
}

fn row(node: &Traffic) -> [String; 13] {
    let out = |rate: fn(&crate::json::Outgoing) -> u32| node.out.as_ref().map(rate);
    let figure = |number: Option<u32>| number.map(|number| number.to_string()).unwrap_or_default();
    let top = node.out.as_ref().and_then(|out| out.top.as_ref());
    let inbound = node.inbound.as_ref();
    let alarm = inbound.map(|inbound| if inbound.shielded { "shielded" } else { alarm(inbound.alarm) });
    [
        node.node.clone(),
        node.opinion.to_string(),
        posture(node),
        figure(out(|out| out.syn)),
        figure(out(|out| out.cut)),
        figure(out(|out| out.forged)),
        figure(out(|out| out.unanswered)),
        figure(out(|out| out.destinations)),
        top.map(|top| format!("{} ({} %)", top.address, top.share_per_mille / 10)).unwrap_or_default(),
        figure(inbound.map(|inbound| inbound.syn)),
        figure(inbound.map(|inbound| inbound.queue_full)),
        alarm.unwrap_or_default().into(),
        node.age_ms.map(|age| format!("{} ago", span(age))).unwrap_or_default(),
    ]
}

/// Uses the past tense for a stale report.
fn posture(node: &Traffic) -> String {
    let word = node.posture.as_str().replace('-', " ");
    let is_old = node.age_ms.is_some_and(|age| age > PATIENCE.as_ms());
    if is_old { format!("was {word}") } else { word }
}

/// Empty without an alarm, so that the column is omitted.
const fn alarm(alarm: Alarm) -> &'static str {
    match alarm {
        Alarm::UnderAttack => "flooded",
        Alarm::Blind => "blind",
        Alarm::Quiet => "",
    }
}

/// A node's findings, below its name.
fn findings(node: &Traffic, paint: Paint, now_unix_ms: u64) -> Option<String> {
    let lines = traffic_findings(node, paint, now_unix_ms);
    let lines: String = lines.iter().map(|line| format!("  {line}\n")).collect();
    (!lines.is_empty()).then(|| format!("\n{}\n{lines}", node.node))
}

/// Sparklines of the recent outbound and inbound rates, each scaled to its own maximum.
fn render_charts(traces: &[Trace]) -> String {
    let width = traces.iter().map(|trace| trace.node.chars().count()).max().unwrap_or(0);
    let line = |name: &str, side: &str, samples: &[Option<u32>]| {
        let highest = samples.iter().flatten().max();
        let now = samples.last().copied().flatten().map_or_else(|| "unknown".into(), |now| now.to_string());
        let most = highest.map(|most| format!(", at most {most}")).unwrap_or_default();
        let gap = " ".repeat(SAMPLES_MAX.saturating_sub(samples.len()));
        format!("{name:width$}  {side:3}  {gap}{}  {now}{most}\n", bars(samples))
    };
    let mut text = String::new();
    for trace in traces {
        let _ = write!(text, "{}{}", line(&trace.node, "out", &trace.out), line("", "in", &trace.inbound));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::{Answers, NodeAnswer};
    use crate::json::Document;
    use crate::sample;
    use stead_proto::id::NodeId;

    #[test]
    fn a_frame_is_redrawn_without_clearing_the_screen_first() {
        assert_eq!(redrawn("a\nb\n"), "\x1b[Ha\x1b[K\r\nb\x1b[K\r\n\x1b[J");
    }

    fn traffic(answers: &Answers) -> String {
        render(&view::syn(&Agreement::of(answers)), Paint::Plain, sample::NOW_UNIX_MS)
    }

    #[test]
    fn syn_of_a_calm_mesh() {
        insta::assert_snapshot!(traffic(&sample::healthy()));
    }

    #[test]
    fn syn_with_floods_in_and_out() {
        insta::assert_snapshot!(traffic(&sample::flooded()));
    }

    #[test]
    fn syn_after_the_floods() {
        let mut answers = sample::flooded();
        for id in 1..=2 {
            let seen = &mut sample::status(&mut answers, id).own.traffic;
            let over = Some(sample::NOW_UNIX_MS - 3_000);
            seen.flood.iter_mut().for_each(|flood| flood.ended_unix_ms = over);
            seen.attack.iter_mut().for_each(|attack| attack.ended_unix_ms = over);
            (seen.alarms, seen.blinded, seen.meddled) = (Vec::new(), Vec::new(), None);
        }
        insta::assert_snapshot!(traffic(&answers));
    }

    #[test]
    fn syn_with_a_silent_node_one_that_disagrees_and_one_that_never_reported() {
        let mut answers = sample::silent(&[2]);
        sample::status(&mut answers, 1).state.digest = [0xbb; 32];
        let why = "no address is known".to_string();
        answers.insert(NodeId(4), NodeAnswer { name: sample::name("d"), answer: Err(why), via: None });
        insta::assert_snapshot!(traffic(&answers));
    }

    #[test]
    fn the_json_of_syn_keeps_its_shape() {
        let mut answers = sample::flooded();
        answers.remove(&NodeId(3));
        let shown = view::syn(&Agreement::of(&answers));
        insta::assert_snapshot!(format!("{:#}", shown.to_json()));
    }

    #[test]
    fn a_change_of_rates_alone_is_not_printed_again() {
        let states = |answers: &Answers| states(&view::syn(&Agreement::of(answers)));
        let calm = sample::healthy();
        let mut busier = sample::healthy();
        sample::status(&mut busier, 1).own.traffic.out.syn = 500;
        assert_eq!(states(&busier), states(&calm));
        let (before, after) = (states(&calm), states(&sample::flooded()));
        assert!(before.keys().all(|node| before[node] != after[node]), "{after:#?}");
    }

    #[test]
    fn sparklines_end_at_the_same_column() {
        let trace = |node: &str, samples: usize| Trace {
            node: node.into(),
            out: vec![Some(1); samples],
            inbound: vec![None; samples],
        };
        let text = render_charts(&[trace("a", 60), trace("berlin", 3)]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4);
        let column = |line: &str, end: &str| line.chars().count() - end.chars().count();
        assert_eq!(column(lines[0], "  1, at most 1"), column(lines[2], "  1, at most 1"));
        assert_eq!(column(lines[1], "  unknown"), column(lines[3], "  unknown"));
        assert!(lines[2].starts_with("berlin  out  "), "{text}");
    }
}

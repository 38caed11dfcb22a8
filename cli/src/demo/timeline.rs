//! The demo's output: one line per event, and a summary table.

use std::io::{BufRead, Write};
use std::time::Instant;

use stead_deploy::lab::outage;
use stead_deploy::lab::visitor::VisitLog;
use stead_proto::time::Span;

use super::scenes::{Scene, SceneResult};

#[derive(Debug)]
pub(super) struct Timeline {
    begin: Instant,
    json: bool,
    auto: bool,
    acts: Vec<SceneResult>,
}

impl Timeline {
    pub(super) fn begin(json: bool, auto: bool) -> Self {
        Self { begin: Instant::now(), json, auto, acts: Vec::new() }
    }

    /// Prints a line with the seconds since the start.
    pub(super) fn print(&self, text: &str) {
        if !self.json {
            println!("{:6.1} s  {text}", self.begin.elapsed().as_secs_f64());
            let _ = std::io::stdout().flush();
        }
    }

    /// Announces a scene and, in interactive mode, waits for Enter.
    pub(super) fn announce(&self, scene: Scene) -> std::io::Result<()> {
        if !self.auto && !self.json {
            print!("\n          next: {} [Enter] ", scene.title());
            std::io::stdout().flush()?;
            std::io::stdin().lock().read_line(&mut String::new())?;
        }
        self.print(scene.title());
        Ok(())
    }

    pub(super) fn played(&mut self, played: SceneResult) {
        let moved = match played.from == played.to {
            true => format!("{} keeps serving", played.to),
            false => format!("{} took over from {}", played.to, played.from),
        };
        let noticed = match played.outage {
            None => "no outage".into(),
            Some(outage) => format!("visitors waited {}", milliseconds(outage)),
        };
        self.print(&format!("  └ {moved}; {noticed}"));
        self.acts.push(played);
    }

    /// Prints the summary. Returns whether all scenes passed.
    pub(super) fn end(self, visit_log: &VisitLog) -> bool {
        let passed = self.acts.iter().all(SceneResult::passed);
        let (asked, good) =
            (visit_log.visits.len(), visit_log.visits.iter().filter(|visit| outage::is_good(visit)).count());
        if self.json {
            println!("{}", self.to_json(asked, good, passed));
            return passed;
        }
        println!("\n{:<66} {:>8} {:>9} {:>8}  ", "event", "server", "outage", "limit");
        for result in &self.acts {
            let outage = result.outage.map_or("none".into(), milliseconds);
            let verdict = if result.passed() { "ok" } else { "TOO LONG" };
            println!(
                "{:<66} {:>8} {:>9} {:>8}  {verdict}",
                result.scene.title(),
                result.who,
                outage,
                milliseconds(result.goal)
            );
        }
        println!(
            "\n{good} of {asked} requests to the shared address were answered. The demo took {:.0} s and \
             leaves nothing behind.",
            self.begin.elapsed().as_secs_f64()
        );
        passed
    }

    fn to_json(&self, asked: usize, good: usize, passed: bool) -> serde_json::Value {
        let acts: Vec<_> = self
            .acts
            .iter()
            .map(|result| {
                serde_json::json!({
                    "act": format!("{:?}", result.scene),
                    "who": result.who,
                    "from": result.from,
                    "to": result.to,
                    "outage_ms": result.outage.map_or(0, Span::as_ms),
                    "goal_ms": result.goal.as_ms(),
                    "passed": result.passed(),
                })
            })
            .collect();
        serde_json::json!({ "acts": acts, "requests": asked, "answered": good, "passed": passed })
    }
}

fn milliseconds(span: Span) -> String {
    format!("{} ms", span.as_ms())
}

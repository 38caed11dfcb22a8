//! A visitor on the laptop who reads a page and writes, in turn. Like a browser, he verifies the certificate, tries each address
//! of the name, and never repeats a request.

use crate::host::{output_of, until};
use crate::laptop::{HOST, Laptop, PATIENCE_SECONDS};
use crate::machine::Shell;
use crate::sites::Site;
use anyhow::{Context as _, bail, ensure};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

const PAUSE: Duration = Duration::from_millis(250);
const SLOW_PAGE: Duration = Duration::from_secs(1);
/// More than an hour's worth.
const VISITS_MAX: usize = 20_000;
/// So many good visits in a row show that the site works.
const GOOD_IN_A_ROW: usize = 6;

#[derive(Clone, Debug)]
pub(crate) struct Visit {
    begun: Instant,
    ended: Instant,
    /// The text that it wrote; `None` if it read.
    text: Option<String>,
    /// The server that answered, or what went wrong.
    result: Result<String, String>,
}

pub(crate) struct Answer {
    pub(crate) server: String,
    /// The time for TCP and TLS.
    pub(crate) handshakes: Duration,
    /// The time after those.
    pub(crate) page: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Habit {
    ReadsAndWrites,
    /// Reloads after three seconds, so that one request to a lost server does not count as a long outage.
    ReadsImpatiently,
    /// The same, and writes too.
    Impatient,
    /// Reads and writes at this server, whatever the domain says.
    Of(&'static str),
}

/// Visits until it is dropped.
#[derive(Debug)]
pub(crate) struct Visitor {
    news: Receiver<Visit>,
    visits: Vec<Visit>,
    /// The number of visits that have been reported.
    reported: usize,
}

impl Visitor {
    pub(crate) fn start(laptop: &Laptop, site: &'static Site) -> Self {
        Self::with_habit(laptop, site, Habit::ReadsAndWrites)
    }

    pub(crate) fn of_server(laptop: &Laptop, site: &'static Site, server: &'static str) -> Self {
        Self::with_habit(laptop, site, Habit::Of(server))
    }

    pub(crate) fn with_habit(laptop: &Laptop, site: &'static Site, habit: Habit) -> Self {
        let (sender, news) = mpsc::channel();
        let shell = laptop.shell.clone();
        thread::spawn(move || keep_visiting(&shell, site, habit, &sender));
        Self { news, visits: Vec::new(), reported: 0 }
    }

    /// Waits until new visits succeed again and again, and returns the server that answers them.
    pub(crate) fn wait_until_served(&mut self) -> anyhow::Result<String> {
        self.wait_until_served_since(Instant::now())
    }

    pub(crate) fn wait_until_served_since(&mut self, now: Instant) -> anyhow::Result<String> {
        until("the visitor is served", PATIENCE_SECONDS, || {
            self.visits.extend(self.news.try_iter());
            let latest = self.visits.iter().rev().take_while(|visit| visit.begun > now).take(GOOD_IN_A_ROW);
            let servers: Vec<String> = latest
                .map(|visit| visit.result.clone())
                .collect::<Result<_, _>>()
                .map_err(anyhow::Error::msg)?;
            ensure!(servers.len() == GOOD_IN_A_ROW, "only {} visits have ended", servers.len());
            servers.into_iter().next().context("there is a visit")
        })
    }

    /// Prints the visits since the last report, and returns those that failed.
    pub(crate) fn report(&mut self, during: &str) -> Vec<String> {
        let (first, pause) = (self.reported, self.take_longest_wait().as_secs_f64());
        let visits = self.visits.get(first..).unwrap_or_default();
        let failures: Vec<String> = visits.iter().filter_map(|visit| visit.result.clone().err()).collect();
        println!(
            "{during}: {} of {} requests failed; at most {pause:.1} s between two answers",
            failures.len(),
            visits.len()
        );
        failures
    }

    /// The longest time between two answers since the last call or report.
    pub(crate) fn take_longest_wait(&mut self) -> Duration {
        // A pause may have begun with the last visit before these.
        let first = std::mem::replace(&mut self.reported, self.visits.len()).saturating_sub(1);
        pauses(self.visits.get(first..).unwrap_or_default()).max().unwrap_or_default()
    }

    /// For how long the site was not served since the last call or report: by how much the unusual times between two answers were
    /// longer than the usual one. Unlike the longest wait, this does not depend on one request that passes between two restarts.
    pub(crate) fn take_outage(&mut self) -> Duration {
        let mut all = Vec::from_iter(pauses(&self.visits));
        all.sort();
        let usual = all.get(all.len() / 2).copied().unwrap_or_default();
        let first = std::mem::replace(&mut self.reported, self.visits.len()).saturating_sub(1);
        let recent = pauses(self.visits.get(first..).unwrap_or_default());
        recent.filter(|pause| *pause > SLOW_PAGE.max(2 * usual)).map(|pause| pause - usual).sum()
    }

    /// The sum of all times between two answers that were longer than a slow page.
    pub(crate) fn downtime(&self) -> Duration {
        pauses(&self.visits).filter(|pause| *pause > SLOW_PAGE).map(|pause| pause - PAUSE).sum()
    }

    /// The times between two answers that were longer than a slow page.
    pub(crate) fn waits(&self) -> Vec<Duration> {
        pauses(&self.visits).filter(|pause| *pause > SLOW_PAGE).collect()
    }

    /// Fails if a request has failed since the last report, or if another server answers now.
    pub(crate) fn check_undisturbed(&mut self, during: &str, server: &str) -> anyhow::Result<()> {
        let answering = self.wait_until_served()?;
        let failures = self.report(during);
        ensure!(failures.is_empty(), "the visitor lost requests {during}:\n{}", failures.join("\n"));
        ensure!(answering == server, "the site has moved from {server} to {answering} {during}");
        Ok(())
    }

    /// The texts that the site has acknowledged, each with the moment of that answer.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = (&str, Instant)> {
        let answered = self.visits.iter().filter(|visit| visit.result.is_ok());
        answered.filter_map(|visit| Some((visit.text.as_deref()?, visit.ended)))
    }

    /// Fails unless the server has every text that the site has acknowledged.
    pub(crate) fn check_writes(&self, site: &Site, server: &Shell) -> anyhow::Result<()> {
        let acknowledged = self.acknowledged().map(|(text, _)| text);
        check_stored(&Vec::from_iter(acknowledged), site, server)
    }
}

pub(crate) fn check_stored(acknowledged: &[&str], site: &Site, server: &Shell) -> anyhow::Result<()> {
    let stored = server.run(site.list_writes)?;
    let lost: Vec<&&str> =
        acknowledged.iter().filter(|text| !stored.lines().any(|line| line == **text)).collect();
    println!("{} of {} acknowledged writes are lost", lost.len(), acknowledged.len());
    ensure!(lost.is_empty() && !acknowledged.is_empty(), "acknowledged writes are lost: {lost:?}");
    Ok(())
}

fn keep_visiting(shell: &Shell, site: &Site, habit: Habit, visits: &Sender<Visit>) {
    for number in 0..VISITS_MAX {
        // Some sites refuse a text that another visitor has written.
        let mark = if habit == Habit::Impatient {
            format!("{}-", UNIX_EPOCH.elapsed().unwrap_or_default().as_secs())
        } else {
            String::new()
        };
        let writes = number % 2 == 1 && habit != Habit::ReadsImpatiently;
        let (begun, text) = (Instant::now(), writes.then(|| format!("text-{mark}{number}")));
        let result = request(shell, site, habit, text.as_deref())
            .map(|answer| answer.server)
            .map_err(|error| format!("request {number}: {error:#}"));
        if visits.send(Visit { begun, ended: Instant::now(), text, result }).is_err() {
            return;
        }
        thread::sleep(PAUSE);
    }
}

/// Writes `text`, or reads the front page.
pub(crate) fn request(
    shell: &Shell,
    site: &Site,
    habit: Habit,
    text: Option<&str>,
) -> anyhow::Result<Answer> {
    let mut curl = shell.command("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--cacert",
        "ca/trusted.pem",
        "--connect-timeout",
        // This includes the handshake of TLS, and one server has no other address to try.
        if matches!(habit, Habit::Of(_)) { "30" } else { "4" },
        "--max-time",
        if matches!(habit, Habit::ReadsImpatiently | Habit::Impatient) { "3" } else { "30" },
    ]);
    curl.args(["--write-out", "\n%{http_code} %{time_appconnect} %{time_total} %header{x-server}"]);
    if let Habit::Of(server) = habit {
        curl.args(["--connect-to", &format!("::{server}:")]);
    }
    match text {
        Some(text) => curl.args([
            "--data",
            &if site.api_login.is_empty() {
                format!("{}{text}", site.form)
            } else {
                format!(r#"{{"{}":"{text}"}}"#, site.form)
            },
            &format!("https://{}{HOST}{}", site.api_login, site.form_path),
        ]),
        None => curl.arg(format!("https://{HOST}/")),
    };
    let printed = output_of(&mut curl)?;
    let (page, last_line) = printed.rsplit_once('\n').context("curl prints a last line")?;
    let [status, connected, ended, server] = Vec::from_iter(last_line.splitn(4, ' '))[..] else {
        bail!("curl has printed {last_line:?}")
    };
    let written = if site.api_login.is_empty() { "302" } else { "201" };
    ensure!(status == if text.is_some() { written } else { "200" }, "status {status} from {server:?}");
    ensure!(text.is_some() || page.contains(site.title), "{server:?} serves another page");
    let [connected, ended] = [connected.parse()?, ended.parse()?].map(Duration::from_secs_f64);
    Ok(Answer { server: server.into(), handshakes: connected, page: ended.saturating_sub(connected) })
}

/// The times between two answers.
fn pauses(visits: &[Visit]) -> impl Iterator<Item = Duration> {
    let answers = || visits.iter().filter(|visit| visit.result.is_ok()).map(|visit| visit.ended);
    answers().zip(answers().skip(1)).map(|(one, next)| next - one)
}

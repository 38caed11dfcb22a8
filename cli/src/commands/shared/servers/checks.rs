//! Runs each new or changed health check on every server, before it counts.
//!
//! | the check fails | result |
//! |---|---|
//! | on a server that serves the site now, or whose service is healthy by its present check | refused |
//! | on every server where it ran | refused, unless the service is down everywhere already |
//! | only on other servers, such as one that lacks the application yet | a warning |
//! | but no endpoint needs the service, and nothing restarts it | a warning |
//!
//! **Invariant.** A check that could not run is shown as not checked. It refuses nothing.

use super::Reached;
use crate::agreement::Agreement;
use crate::exit::Failure;
use crate::progress;
use crate::words::{list, terminal_safe};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stead_deploy::servers::steps;
use stead_proto::id::{Name, NodeId};
use stead_proto::report::ServiceSeen;
use stead_proto::service::Service;
use stead_proto::site::Site;

/// Whether a site may take effect although a health check fails where it is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailingChecks {
    Refuse,
    Allow,
}

/// The site as it runs now.
#[derive(Clone, Debug, Default)]
pub(crate) struct Present {
    /// Empty before the first deployment.
    pub(crate) site: Site,
    /// The servers that answer the visitors of each endpoint.
    pub(crate) serving: BTreeMap<Name, BTreeSet<Name>>,
    /// The servers on which each service of `site` is healthy.
    pub(crate) healthy: BTreeMap<Name, BTreeSet<Name>>,
}

/// The dry run of one service's check.
#[derive(Clone, Debug)]
struct DryRun {
    service: Service,
    /// Whether a failure would cause the error page or a restart that the present site does not cause.
    can_harm: bool,
    /// The servers on which the application is known to work.
    works_on: BTreeSet<Name>,
    results: BTreeMap<Name, CheckResult>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum CheckResult {
    Passes,
    Fails(String),
    NotChecked(String),
}

/// The dry runs of a change of the site.
#[derive(Clone, Debug, Default)]
pub(crate) struct DryRuns(Vec<DryRun>);

/// Ample time for the slowest check to reach its first verdict.
pub(crate) fn deadline(site: &Site) -> Duration {
    let slowest_ms = site.services.values().map(|service| {
        u64::from(service.timeout_ms + service.every_ms) * (u64::from(service.rise) + u64::from(service.fall))
    });
    Duration::from_secs(30) + Duration::from_millis(slowest_ms.max().unwrap_or(0))
}

impl Present {
    pub(crate) fn of(agreement: &Agreement<'_>) -> Self {
        let Some(state) = agreement.state() else { return Self::default() };
        let names = |nodes: BTreeSet<NodeId>| {
            BTreeSet::from_iter(nodes.iter().filter_map(|node| Some(state.members.get(node)?.name.clone())))
        };
        let serving = |endpoint: &Name| (endpoint.clone(), names(agreement.holding(endpoint).serving));
        let healthy = |service: &Name| {
            let seen = (service.clone(), ServiceSeen::Healthy);
            let is_healthy = |node: &NodeId| {
                agreement.recent_report_of(*node).is_some_and(|report| report.services.contains(&seen))
            };
            (service.clone(), names(state.members.keys().copied().filter(is_healthy).collect()))
        };
        Self {
            site: state.site.clone(),
            serving: state.site.endpoints.keys().map(serving).collect(),
            healthy: state.site.services.keys().map(healthy).collect(),
        }
    }
}

impl DryRuns {
    /// The checks of `next` that are new, have changed, or begin to count.
    pub(crate) fn of(present: &Present, next: &Site) -> Self {
        Self(next.services.values().filter_map(|service| DryRun::of(present, next, service)).collect())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Runs the checks on those of `servers` that may serve the site. Each comes with the program to run them with, unless
    /// stead is installed there.
    pub(crate) async fn run(&mut self, next: &Site, servers: &[(Reached<'_>, Option<&[u8]>)]) {
        if self.is_empty() {
            return;
        }
        // Only what the checks need: the rest may hold secrets.
        let services = self.0.iter().map(|dry_run| (dry_run.service.name.clone(), dry_run.service.clone()));
        let site =
            Site { services: services.collect(), endpoints: next.endpoints.clone(), ..Site::default() };
        let line = serde_json::json!(site).to_string();
        let serving = servers.iter().filter(|(server, _)| server.role.serves());
        let running = serving.map(async |(server, program)| {
            let said = steps::try_checks(server.host, &line, *program, deadline(&site)).await;
            let results = said.map_err(|error| error.why).and_then(|said| {
                serde_json::from_str(&said).map_err(|_| format!("unexpected output {said:?}"))
            });
            (server.name, results)
        });
        for (server, results) in progress::during("running the health checks", join_all(running)).await {
            self.record(server, &results);
        }
    }

    pub(crate) fn mark_not_checked(&mut self, server: &Name, why: &str) {
        self.record(server, &Err(why.into()));
    }

    /// Fails if a check would harm the site.
    pub(crate) fn refuse_harm(&self) -> Result<(), Failure> {
        let harmful =
            Vec::from_iter(self.0.iter().filter(|dry_run| dry_run.is_harmful()).flat_map(DryRun::failures));
        if harmful.is_empty() {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "{}\nWith such a check, stead would restart the application, move the site, or show visitors the error page. Nothing \
             was changed.\nCorrect the check in the site file. If it is right, and the application is really down, add \
             --allow-failing-checks.",
            harmful.join("\n")
        )))
    }

    /// The services that fail on some server.
    pub(crate) fn failing(&self) -> impl Iterator<Item = &Name> {
        self.0.iter().filter(|dry_run| !dry_run.failures().is_empty()).map(|dry_run| &dry_run.service.name)
    }

    /// One line for each failure, with what follows from it.
    pub(crate) fn next_steps(&self) -> Vec<String> {
        let steps = self.0.iter().flat_map(|dry_run| {
            let restarts = if dry_run.service.restart.is_some() { ", and stead keeps restarting it" } else { "" };
            dry_run.failures().into_iter().map(move |failure| {
                format!("{failure} Install or repair the application there. Until then it counts as down{restarts}.")
            })
        });
        steps.collect()
    }

    /// One line for each check and reason.
    pub(crate) fn not_checked(&self) -> Vec<String> {
        let lines = self.0.iter().flat_map(|dry_run| {
            let reasons = dry_run.servers_by(|result| match result {
                CheckResult::NotChecked(why) => Some(why),
                CheckResult::Passes | CheckResult::Fails(_) => None,
            });
            let name = &dry_run.service.name;
            reasons
                .into_iter()
                .map(move |(why, on)| format!("The health check of {name} was not checked on {on}: {why}."))
        });
        lines.collect()
    }

    /// One line for each check that passes somewhere.
    pub(crate) fn passed(&self) -> Vec<String> {
        let lines = self.0.iter().flat_map(|dry_run| {
            let passed = dry_run.servers_by(|result| (*result == CheckResult::Passes).then_some(""));
            passed
                .into_values()
                .map(|on| format!("The health check of {} passes on {on}.", dry_run.service.name))
        });
        lines.collect()
    }

    fn record(&mut self, server: &Name, results: &Result<BTreeMap<Name, Option<String>>, String>) {
        for dry_run in &mut self.0 {
            let result = match results.as_ref().map(|results| results.get(&dry_run.service.name)) {
                Ok(Some(None)) => CheckResult::Passes,
                Ok(Some(Some(_))) if dry_run.service.job.is_some() && !dry_run.works_on.contains(server) => {
                    CheckResult::NotChecked("it runs only on the holder".into())
                }
                Ok(Some(Some(why))) => CheckResult::Fails(terminal_safe(why)),
                Ok(None) => CheckResult::NotChecked("the server gave no result".into()),
                Err(why) => CheckResult::NotChecked(terminal_safe(why)),
            };
            dry_run.results.insert(server.clone(), result);
        }
    }
}

impl DryRun {
    fn of(present: &Present, next: &Site, service: &Service) -> Option<Self> {
        let name = &service.name;
        let needed_by = |site: &Site| {
            let endpoints = site.endpoints.iter().filter(|(_, spec)| spec.services.contains(name));
            BTreeSet::from_iter(endpoints.map(|(endpoint, _)| endpoint.clone()))
        };
        let (before, endpoints) = (present.site.services.get(name), needed_by(next));
        let is_same =
            before.is_some_and(|old| (&old.check, old.timeout_ms) == (&service.check, service.timeout_ms));
        let gains_restart = service.restart.is_some() && before.is_none_or(|old| old.restart.is_none());
        let counts_for_more = gains_restart || !endpoints.is_subset(&needed_by(&present.site));
        let is_background_job = service.job.is_some() && endpoints.is_empty();
        if (is_same && !counts_for_more) || is_background_job {
            return None;
        }
        let mut works_on =
            present.healthy.get(name).filter(|_| service.job.is_none()).cloned().unwrap_or_default();
        let is_down_already =
            before.is_some() && present.healthy.get(name).is_none_or(BTreeSet::is_empty) && !counts_for_more;
        works_on
            .extend(endpoints.iter().filter_map(|endpoint| present.serving.get(endpoint)).flatten().cloned());
        let can_harm = !is_down_already && (service.restart.is_some() || !endpoints.is_empty());
        Some(Self { service: service.clone(), can_harm, works_on, results: BTreeMap::new() })
    }

    fn is_harmful(&self) -> bool {
        let passes_nowhere = !self.results.values().any(|result| *result == CheckResult::Passes);
        let mut failing = self.results.iter().filter(|(_, result)| matches!(result, CheckResult::Fails(_)));
        self.can_harm && failing.any(|(server, _)| passes_nowhere || self.works_on.contains(server))
    }

    fn failures(&self) -> Vec<String> {
        let reasons = self.servers_by(|result| match result {
            CheckResult::Fails(why) => Some(why),
            CheckResult::Passes | CheckResult::NotChecked(_) => None,
        });
        let name = &self.service.name;
        reasons.iter().map(|(why, on)| format!("The health check of {name} fails on {on}: {why}.")).collect()
    }

    /// The list of servers for each text that `text_of` finds.
    fn servers_by<'a>(
        &'a self,
        text_of: impl Fn(&'a CheckResult) -> Option<&'a str>,
    ) -> BTreeMap<&'a str, String> {
        let mut servers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (server, result) in &self.results {
            if let Some(text) = text_of(result) {
                servers.entry(text).or_default().push(server.as_str());
            }
        }
        servers.into_iter().map(|(text, names)| (text, list(&names))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::name;
    use crate::site_file::SiteFile;

    const PASSES: Option<&str> = None;
    const FAILS: Option<&str> = Some("status 404");

    fn site(port: u16, needed: &str) -> Site {
        let text = format!(
            "[service.web]\ncheck = {{ tcp = {port} }}\n[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\nservices = [{needed}]"
        );
        SiteFile::parse("site.toml", &text).unwrap().site
    }

    /// `a` serves the site.
    fn present(site: Site, healthy: &[&str]) -> Present {
        let healthy = [(name("web"), healthy.iter().map(|server| name(server)).collect())].into();
        Present { site, serving: [(name("www"), [name("a")].into())].into(), healthy }
    }

    fn tried(present: &Present, next: &Site, on_a_and_b: [Option<&str>; 2]) -> DryRuns {
        let mut dry_runs = DryRuns::of(present, next);
        for (server, result) in ["a", "b"].into_iter().zip(on_a_and_b) {
            dry_runs.record(&name(server), &Ok([(name("web"), result.map(String::from))].into()));
        }
        dry_runs
    }

    #[test]
    fn a_first_check_must_pass_where_the_site_is_served_or_at_least_somewhere() {
        let (served, next) = (present(Site::default(), &[]), site(80, "'web'"));
        let refuses = |present, results| tried(present, &next, results).refuse_harm().is_err();
        assert!(refuses(&served, [FAILS, FAILS]) && refuses(&served, [FAILS, PASSES]));
        assert!(!refuses(&served, [PASSES, FAILS]), "b does not have the application yet");
        let unknown = Present::default();
        assert!(refuses(&unknown, [FAILS, FAILS]) && !refuses(&unknown, [FAILS, PASSES]));
    }

    #[test]
    fn a_changed_check_must_pass_wherever_the_old_one_does() {
        let next = site(81, "'web'");
        let refuses = |healthy, results| {
            tried(&present(site(80, "'web'"), healthy), &next, results).refuse_harm().is_err()
        };
        assert!(refuses(&["a", "b"], [PASSES, FAILS]));
        assert!(!refuses(&["a"], [PASSES, FAILS]));
        assert!(!refuses(&[], [FAILS, FAILS]), "the site is down already, and its operator is at work");
    }

    #[test]
    fn an_unchanged_check_is_tried_only_when_it_begins_to_count() {
        let next = site(80, "'web'");
        assert!(DryRuns::of(&present(next.clone(), &["a"]), &next).is_empty());
        assert!(tried(&present(site(80, ""), &[]), &next, [FAILS, FAILS]).refuse_harm().is_err());
    }

    #[test]
    fn a_failing_check_without_consequences_is_only_reported() {
        let dry_runs = tried(&Present::default(), &site(80, ""), [FAILS, FAILS]);
        assert_eq!(dry_runs.refuse_harm(), Ok(()));
        insta::assert_snapshot!(dry_runs
                .next_steps()
                .concat(), @"The health check of web fails on a and b: status 404. Install or repair the application there. Until then it counts as down.");
    }

    #[test]
    fn a_check_that_could_not_run_is_neither_passed_nor_refused() {
        let mut dry_runs = DryRuns::of(&present(Site::default(), &[]), &site(80, "'web'"));
        dry_runs.mark_not_checked(&name("a"), "no ssh");
        assert_eq!((dry_runs.refuse_harm(), dry_runs.passed()), (Ok(()), vec![]));
        insta::assert_snapshot!(dry_runs.not_checked().join("\n"), @"The health check of web was not checked on a: no ssh.");
    }
}

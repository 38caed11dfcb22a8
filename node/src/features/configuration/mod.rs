//! Installs the configuration files that the log assigns to this server, and tries a new version out.
//!
//! **Invariant.** A server undoes a failed test by itself, without waiting for the log.

pub(crate) mod directory;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use stead_proto::admin::Status;
use stead_proto::features::configuration::ConfigurationSeen;
use stead_proto::features::configuration::spec::{ConfigurationSpec, Tree};
use stead_proto::id::Name;
use stead_proto::mesh::Observation;
use stead_proto::report::ServiceSeen;
use stead_proto::roster::bounded_text;
use stead_proto::site::Site;
use tokio::time::{Instant, sleep};

use crate::features::context::POLL_EVERY;
use crate::features::{Context, blocking};
use crate::{log_events, service};
use directory::Directory;

/// How often local changes are undone, and a failed installation is repeated.
const CHECK_EVERY: Duration = Duration::from_secs(60);
const RELOAD_WITHIN: Duration = Duration::from_secs(60);
/// A reload may restart the application, so its services may fail for this long.
const RESTART_WITHIN: Duration = Duration::from_secs(15);
/// They must then be healthy for this long, plus the time in which the slowest health check reaches a verdict.
const TEST_MIN: Duration = Duration::from_secs(5);

pub(crate) async fn run(mut context: Context) {
    let (me, mut all) = (context.me, BTreeMap::<Name, ConfigurationSeen>::new());
    loop {
        let is_needed = |site: &Site| !site.configuration.is_empty() || !all.is_empty();
        let applied =
            context.state_where(|state| is_needed(&state.site) && state.is_server(me)).await.applied;
        let status = context.fresh_status().await;
        let mut next = BTreeMap::new();
        for (name, spec) in &status.state.site.configuration {
            let path =
                spec.path.as_ref().map_or_else(|| context.home.join("files").join(name.as_str()), Into::into);
            let job = Job { context: &context, name, spec, directory: Directory(path) };
            next.extend(job.follow(&status, all.get(name)).await.map(|seen| (name.clone(), seen)));
        }
        if next != all {
            all.clone_from(&next);
            context.publish(Observation::Configuration(next)).await;
        }
        context.pause(Some(if status.state.applied < applied { POLL_EVERY } else { CHECK_EVERY })).await;
    }
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot write {}: {source}{}", path.display(), advice(source))]
    Write { path: PathBuf, source: io::Error },
    #[error("the reload fails ({0})")]
    Reload(#[source] service::CommandError),
    #[error("service {name} fails ({why})")]
    Service { name: Name, why: String },
    #[error(transparent)]
    Crashed(#[from] tokio::task::JoinError),
}

fn advice(error: &io::Error) -> &'static str {
    let is_sandbox = error.kind() == io::ErrorKind::ReadOnlyFilesystem;
    if is_sandbox { "; add its parent to ReadWritePaths with `systemctl edit stead`" } else { "" }
}

struct Job<'a> {
    context: &'a Context,
    name: &'a Name,
    spec: &'a ConfigurationSpec,
    directory: Directory,
}

impl Job<'_> {
    async fn follow(&self, status: &Status, before: Option<&ConfigurationSeen>) -> Option<ConfigurationSeen> {
        let (state, me) = (&status.state, self.context.me);
        let (rollout, wanted) = (state.rollout(self.name)?, state.wanted_configuration(self.name, me)?);
        let result = if rollout.trying != Some(me) {
            self.load(&wanted).await
        } else if let Some(verdict) = before.filter(|seen| seen.digest == wanted.digest) {
            return Some(verdict.clone());
        } else {
            let tried = self.try_out(status, &wanted).await;
            if let Err(why) = &tried {
                let undone = self.load(&rollout.stable).await.is_ok();
                tracing::warn!(
                    event = %log_events::ROLLOUT_FAILED, files = %self.name, %why, undone, "the new configuration files failed"
                );
            }
            tried
        };
        let seen = ConfigurationSeen {
            digest: wanted.digest,
            problem: result.err().map(|why| bounded_text(&why.to_string())),
        };
        Some(before.filter(|before| repeats(before, &seen)).cloned().unwrap_or(seen))
    }

    /// Fails if a service that was healthy before is not so afterwards.
    async fn try_out(&self, before: &Status, tree: &Tree) -> Result<(), Error> {
        // After a restart in the middle of a test, a failure may already be due to these files.
        let is_resumed = self.has_loaded(tree).await;
        let watched =
            before.own.services.iter().filter(|(_, seen)| is_resumed || *seen == ServiceSeen::Healthy);
        let watched: BTreeSet<&Name> = watched.map(|(name, _)| name).collect();
        self.load(tree).await?;
        let (loaded, test) = (Instant::now(), test_time(&before.state.site));
        let mut healthy_since = loaded;
        while healthy_since.elapsed() < test {
            sleep(POLL_EVERY).await;
            let Some(status) = self.context.status().await else { continue };
            for (name, seen) in status.own.services.iter().filter(|(name, _)| watched.contains(name)) {
                let (ServiceSeen::Ailing(why) | ServiceSeen::Down(why)) = seen else { continue };
                if loaded.elapsed() >= RESTART_WITHIN {
                    return Err(Error::Service { name: name.clone(), why: why.clone() });
                }
                healthy_since = Instant::now();
            }
        }
        Ok(())
    }

    async fn load(&self, tree: &Tree) -> Result<(), Error> {
        if self.has_loaded(tree).await {
            return Ok(());
        }
        let (directory, files) = (self.directory.clone(), tree.clone());
        let at = |directory: Directory, source| Error::Write { path: directory.0, source };
        blocking(move || directory.install(&files).map_err(|error| at(directory, error))).await?;
        if let Some(reload) = &self.spec.reload {
            let reloaded = service::run_to_end(&reload.command(), RELOAD_WITHIN).await;
            reloaded.map_err(Error::Reload)?;
        }
        tracing::info!(event = %log_events::CONFIGURATION_LOADED, files = %self.name, "installed configuration files");
        let (directory, digest) = (self.directory.clone(), tree.digest);
        blocking(move || directory.mark_loaded(&digest).map_err(|error| at(directory, error))).await
    }

    async fn has_loaded(&self, tree: &Tree) -> bool {
        let (directory, tree) = (self.directory.clone(), tree.clone());
        tokio::task::spawn_blocking(move || directory.has_loaded(&tree)).await.unwrap_or(false)
    }
}

/// Error messages contain times and process IDs. Each new wording would become a log entry, and that causes the next attempt.
fn repeats(before: &ConfigurationSeen, now: &ConfigurationSeen) -> bool {
    let words = |seen: &ConfigurationSeen| seen.problem.as_ref().map(|why| why.replace(char::is_numeric, ""));
    before.digest == now.digest && words(before) == words(now)
}

fn test_time(site: &Site) -> Duration {
    let verdicts = site.services.values().map(|service| {
        (u64::from(service.every_ms) + u64::from(service.timeout_ms)) * u64::from(service.fall)
    });
    TEST_MIN + Duration::from_millis(verdicts.max().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_at_another_time_is_no_news() {
        let seen = |why: Option<&str>| ConfigurationSeen { digest: [0; 32], problem: why.map(Into::into) };
        let first = seen(Some("05:18:54 [emerg] 99#99: no certificate"));
        assert!(repeats(&first, &seen(Some("05:18:55 [emerg] 151#151: no certificate"))));
        assert!(!repeats(&first, &seen(Some("05:18:55 [emerg] 151#151: unknown directive"))));
        assert!(!repeats(&first, &seen(None)));
        assert!(!repeats(&first, &ConfigurationSeen { digest: [1; 32], ..first.clone() }));
    }
}

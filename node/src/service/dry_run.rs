//! Runs health checks until each has its first verdict, before they become part of a site.
//!
//! **Invariant.** The verdict comes from the code that the agent uses. Nothing is restarted.

use super::{Children, EndpointPorts, ServiceError, Services};
use std::collections::BTreeMap;
use stead_proto::health::Verdict;
use stead_proto::id::Name;
use stead_proto::service::{EVERY_MS, Service};
use stead_proto::site::Site;

/// The result of each of the site's checks: `None` if it passes, otherwise why it fails. A check that passes and fails in
/// turn has no verdict, so the caller needs a deadline.
///
/// # Errors
/// If a service is invalid.
pub async fn try_checks(site: &Site) -> Result<BTreeMap<Name, Option<String>>, ServiceError> {
    let harmless = |service: &Service| Service { restart: None, every_ms: EVERY_MS, ..service.clone() };
    let (mut services, mut events) = Services::new();
    services.set_endpoint_ports(EndpointPorts::of(site));
    services.replace(site.services.values().map(harmless).collect()).await?;
    let mut results = BTreeMap::new();
    while results.len() < site.services.len()
        && let Some(event) = events.recv().await
    {
        if event.verdict != Verdict::Unknown {
            results.entry(event.name.clone()).or_insert(event.reason());
        }
    }
    services.shutdown(Children::Stop).await;
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::service::{Check, Restart, RestartHow};

    #[tokio::test]
    async fn each_check_gets_a_verdict_and_a_failing_one_restarts_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let restarted = directory.path().join("restarted");
        let touch = vec!["/bin/touch".into(), restarted.display().to_string()];
        let mut site = Site::default();
        for name in ["true", "false"] {
            let check = Check::Exec { command: vec![format!("/bin/{name}")] };
            let mut service = Service::new(name.parse().unwrap(), check);
            service.restart = Some(Restart::new(RestartHow::Command(touch.clone())));
            site.services.insert(service.name.clone(), service);
        }

        let results = try_checks(&site).await.unwrap();

        assert_eq!(results[&"true".parse::<Name>().unwrap()], None);
        assert!(results[&"false".parse::<Name>().unwrap()].as_ref().unwrap().contains("status 1"));
        assert!(!restarted.exists());
    }
}

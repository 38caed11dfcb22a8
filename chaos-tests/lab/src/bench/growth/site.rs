//! Generates sites of any size for a lab mesh.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use stead::demo::lab_mesh::{LabMesh, SITE_PORT, sample_site};
use stead_proto::admin::Answer;
use stead_proto::command::Outcome;
use stead_proto::id::Name;
use stead_proto::order::Act;
use stead_proto::service::{Check, Service};

/// The last byte of the first endpoint's address. The others are consecutive.
const FIRST_ENDPOINT_HOST: u8 = 100;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Each service is a separate health check of the sample site. Every endpoint needs the first service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub services: u8,
    pub endpoints: u8,
}

/// Applies a site of this size and waits until all endpoints are served.
///
/// # Errors
/// If the site is rejected, or on timeout.
pub fn grow(stage: &mut LabMesh, lease_ms: u32, size: Size) -> anyhow::Result<()> {
    let mut site = sample_site(stage.address, lease_ms)?;
    let spec = site.endpoints.values().next().context("the sample has no endpoint")?.clone();
    for number in 1..size.services {
        let name: Name = format!("web{number}").parse()?;
        site.services.insert(name.clone(), Service::new(name, Check::http(SITE_PORT, "/health")));
    }
    for number in 1..size.endpoints {
        let address = stage.lab.topology().address(stage.family, FIRST_ENDPOINT_HOST + number);
        site.endpoints.insert(
            format!("www{number}").parse()?,
            stead_proto::site::EndpointSpec { address, ..spec.clone() },
        );
    }
    let leader = stage.leader().context("there is no leader")?;
    let base = stage.status(leader)?.state.site_version;
    let answer = stage.order(leader, Act::Apply { base, site: Box::new(site), text: String::new() })?;
    ensure!(matches!(answer, Answer::Committed { outcome: Outcome::Site(_), .. }), "not applied: {answer:?}");
    stage.until("every endpoint is served", TIMEOUT, |stage| {
        let served = |i: usize| {
            let status = stage.status(i).ok()?;
            Some(status.endpoints.iter().filter(|endpoint| endpoint.serving.is_some()).count())
        };
        let all: usize = (0..stage.players.len()).filter_map(served).sum();
        (all == usize::from(size.endpoints)).then_some(())
    })
}

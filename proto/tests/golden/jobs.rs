//! Samples of what runs only on the holder.

use stead_proto::features::jobs::spec::{Job, JobTarget};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::report::inspection::Inspection;
use stead_proto::report::upkeep::UpkeepSeen;
use stead_proto::service::{Check, Service};

use crate::parts::name;
use crate::sample::{Samples, every};
use crate::{hosts, reports};

pub(crate) fn add(samples: &mut Samples) {
    samples.add_all(
        "jobs::JobTarget",
        every!(JobTarget: Unit("u".into()); Container("c".into()); Check;),
        LIMIT,
    );
    let job = Job { endpoint: name("www"), target: JobTarget::Unit("u".into()) };
    samples.add("jobs::Job", job.clone(), LIMIT);
    let service = Service { job: Some(job), ..Service::new(name("a"), Check::Tcp { port: 300 }) };
    samples.add("service::Service::job", service, LIMIT);
    samples.add("report::Report::idle", Report { idle: [name("www")].into(), ..reports::full() }, LIMIT);
    samples.add(
        "report::Report::freezes",
        Report { freezes: [name("www")].into(), ..reports::full() },
        LIMIT,
    );
    let inspection = Inspection { scheduled: vec!["t".into()], ..hosts::inspection() };
    samples.add("inspection::Inspection::scheduled", inspection, LIMIT);
    let upkeep = UpkeepSeen { failed_in_move: [(name("a"), "why".into())].into(), ..UpkeepSeen::default() };
    samples.add("upkeep::UpkeepSeen::failed_in_move", upkeep, LIMIT);
}

//! Samples of leases that change their length.

use stead_proto::admin::{EndpointStatus, Status};
use stead_proto::lease::{Length, Message, Verdict};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::plan::Epoch;
use stead_proto::site::EndpointSpec;
use stead_proto::site::lease_mode::LeaseMode;

use crate::sample::{Samples, every};
use crate::{sites, views};

pub(crate) fn add(samples: &mut Samples) {
    let (epoch, config_index, seq) = (Epoch { plan: 70_000, rank: 1 }, 400, 9);
    let sample = Length { lease_ms: 300, slack_ms: 20 };
    let (length, verdict) = (Some(sample), Verdict::Agreed);
    samples.add("lease::Length", sample, LIMIT);
    samples.add("lease::Message::Ask::length", Message::Ask { epoch, config_index, seq, length }, LIMIT);
    let answer = Message::Answer { epoch, config_index, seq, verdict, length };
    samples.add("lease::Message::Answer::length", answer, LIMIT);
    samples.add_all("lease_mode::LeaseMode", every!(LeaseMode: Fixed; Auto; Lan;), LIMIT);
    let spec = EndpointSpec { lease_mode: LeaseMode::Auto, ..sites::endpoints().remove(0) };
    samples.add("site::EndpointSpec::lease_mode", spec, LIMIT);
    let endpoint = EndpointStatus { lease_ms: Some(300), ..views::endpoint() };
    samples.add("admin::EndpointStatus::lease_ms", endpoint, LIMIT);
    samples.add("admin::Status::votes_in_ms", Status { votes_in_ms: 4_000, ..views::status() }, LIMIT);
}

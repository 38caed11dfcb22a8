//! Samples of an endpoint's further names.

use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::site::EndpointSpec;
use stead_proto::site::aliases::Alias;

use crate::sample::Samples;
use crate::sites;

pub(crate) fn add(samples: &mut Samples) {
    let spec = sites::endpoints().remove(2);
    let alias = Alias { host: "a.b".into(), dns: spec.domain().map(|(dns, _)| dns.clone()) };
    samples.add("aliases::Alias", alias.clone(), LIMIT);
    samples.add("site::EndpointSpec::aliases", EndpointSpec { aliases: vec![alias], ..spec }, LIMIT);
}

//! Finds out at the start what this kernel offers for leases, and opens the gate.

use super::endpoint::addresses::gated;
use super::endpoint::link_changes;
use super::own_node::OwnNode;
use super::stored::machine::Machine;
use crate::base::config::Config;
use crate::features::forwarding::leases::MirroredGate;
use crate::host::identity;
use crate::kernel::gate::{FallbackLevel, Gate, GateConfig, PacketGate};
use crate::kernel::host_addresses::HostAddresses;
use crate::kernel::reset_rule::ResetRule;
use crate::vip::Vip;
use crate::vip::rtnl::Link;
use stead_proto::admin::FallbackSeen;
use stead_proto::report::GateSeen;
use stead_proto::state::State;

/// The kernel facilities available for leases.
pub(super) struct Kernel {
    pub(super) gate: Option<Box<dyn PacketGate>>,
    /// For the task that tells the gate of this host's addresses.
    pub(super) host_addresses: Option<(HostAddresses, ResetRule)>,
    pub(super) vip: Option<Vip>,
    /// The uplink, if addresses can be served there.
    pub(super) uplink: Option<Link>,
    /// The uplink's index, if it exists.
    pub(super) ifindex: Option<u32>,
    pub(super) seen: GateSeen,
    pub(super) coarse: bool,
    /// Why no address can be served here, if that is so.
    pub(super) unusable: Option<String>,
}

pub(super) fn open(config: &Config, node: &OwnNode, state: &State) -> Kernel {
    let uplink = link_changes::find(&config.uplink);
    let vip = Vip::open()
        .inspect_err(|error| tracing::warn!(%error, "cannot configure addresses: netlink is not available"))
        .ok();
    let wanted = config.gate.as_deref().and_then(level_named);
    let mut seen = GateSeen { rung: "none".into(), slack_ms: 0, shortfalls: Vec::new() };
    let ifindex = uplink.as_ref().map(|link| link.ifindex);
    let Some(uplink_ifindex) = ifindex else {
        let missing = format!("the uplink {} does not exist: no address can be served", config.uplink);
        tracing::error!("{missing}");
        seen.shortfalls.push(stead_proto::roster::bounded_text(&missing));
        return Kernel {
            gate: None,
            host_addresses: None,
            vip,
            uplink,
            ifindex,
            seen,
            coarse: false,
            unusable: Some(missing),
        };
    };
    let unusable = missing_capability(&config.uplink);
    if let Some(missing) = &unusable {
        tracing::error!("{missing}");
        seen.shortfalls.push(stead_proto::roster::bounded_text(missing));
    }
    let instance = node.instance.clone();
    let gated = gated(state, node.id);
    let (addresses, reset_rule) = (gated.keys().copied().collect(), ResetRule::of(&instance));
    let notes = Some(config.run_dir.join("gate"));
    match Gate::open(&GateConfig { uplink_ifindex, instance, addresses, notes, wanted }) {
        Ok((mut gate, fallback_reasons)) => {
            for (address, ports) in gated.iter().filter(|(_, ports)| !ports.is_empty()) {
                if let Err(error) = gate.bind(*address, ports) {
                    tracing::error!(%error, ?ports, "cannot protect ports in the kernel");
                }
            }
            let level = gate.level();
            seen.rung = level.to_string();
            seen.slack_ms = u32::try_from(level.slack_ms()).unwrap_or(u32::MAX);
            let texts =
                fallback_reasons.iter().map(|reason| stead_proto::roster::bounded_text(&reason.to_string()));
            seen.shortfalls.extend(texts);
            for reason in &fallback_reasons {
                tracing::warn!("{reason}");
            }
            tracing::info!(rung = %level, "lease gate");
            Kernel {
                host_addresses: gate.take_host_addresses().map(|host_addresses| (host_addresses, reset_rule)),
                gate: Some(Box::new(MirroredGate::new(gate, gated, &config.run_dir))),
                vip,
                uplink,
                ifindex,
                seen,
                coarse: level == FallbackLevel::Lifetime,
                unusable,
            }
        }
        Err(error) => {
            tracing::error!(%error, "the kernel cannot enforce leases, so this server cannot serve addresses");
            let why = stead_proto::roster::bounded_text(&error.to_string());
            seen.shortfalls.push(why.clone());
            Kernel {
                gate: None,
                host_addresses: None,
                vip,
                uplink: None,
                ifindex,
                seen,
                coarse: false,
                unusable: Some(why),
            }
        }
    }
}

/// A message if this process lacks the capability to configure addresses.
fn missing_capability(uplink: &str) -> Option<String> {
    let may = rustix::thread::capabilities(None)
        .is_ok_and(|sets| sets.effective.contains(rustix::thread::CapabilitySet::NET_ADMIN));
    (!may).then(|| {
        format!(
            "CAP_NET_ADMIN is missing: cannot add addresses to {uplink}, so this node serves no vip \
             endpoint (it still votes and runs health checks); run the agent as root or give its unit \
             AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW"
        )
    })
}

impl Kernel {
    /// `None` if the machine cannot be identified.
    pub(super) fn machine(&self) -> Option<Machine> {
        Some(identity::machine(&self.uplink.as_ref()?.name, self.mac()?))
    }

    pub(super) fn mac(&self) -> Option<Machine> {
        self.uplink.as_ref().map(|uplink| uplink.mac).filter(|mac| *mac != [0; 6])
    }

    /// For the status: the fallback levels that stay as they are while the agent runs.
    pub(super) fn fixed_levels(&self) -> Vec<FallbackSeen> {
        let mut levels = vec![gate_level(&self.seen)];
        if self.mac().is_none() {
            levels.push(FallbackSeen {
                part: "copy detection".into(),
                rung: "by connections only".into(),
                // The operator can give such an uplink no address.
                best: true,
                cost: "no MAC address is known, so a copy of this disk may serve beside it. Switch this server off before you boot one"
                    .into(),
                remedy: String::new(),
            });
        }
        levels
    }
}

fn gate_level(seen: &GateSeen) -> FallbackSeen {
    FallbackSeen {
        part: "lease gate".into(),
        rung: seen.rung.clone(),
        best: seen.shortfalls.is_empty(),
        cost: if seen.slack_ms == 0 {
            String::new()
        } else {
            format!("an address may answer for {} ms after its lease", seen.slack_ms)
        },
        remedy: stead_proto::roster::bounded_text(&seen.shortfalls.join("; ")),
    }
}

/// The fallback level that `gate` in agent.toml selects.
fn level_named(word: &str) -> Option<FallbackLevel> {
    match word {
        "tcx" => Some(FallbackLevel::Tcx),
        "clsact" => Some(FallbackLevel::Clsact),
        "nft" => Some(FallbackLevel::Nft),
        "lifetime" => Some(FallbackLevel::Lifetime),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_tells_if_a_copy_of_the_disk_would_not_be_recognised() {
        let limits = |mac| {
            let kernel = Kernel {
                gate: None,
                host_addresses: None,
                vip: None,
                uplink: Some(Link { ifindex: 2, name: "venet0".into(), mac, ethernet: false, running: true }),
                ifindex: Some(2),
                seen: GateSeen::default(),
                coarse: false,
                unusable: None,
            };
            String::from_iter(kernel.fixed_levels().into_iter().map(|level| level.cost))
        };
        assert!(limits([0; 6]).contains("Switch this server off"));
        assert_eq!(limits([2, 0, 0, 0, 0, 1]), "");
    }
}

//! The gate's program by itself: frames in, verdicts out.

use super::common::PEER_MAC;
use super::*;
use std::net::Ipv6Addr;
use stead_test_attribute::needs;

/// One frame and what the gate has to do with it at egress and at ingress while the address is closed.
struct Case {
    what: &'static str,
    frame: Vec<u8>,
    egress_drops: bool,
    ingress_drops: bool,
}

#[needs(root, "ip")]
#[test]
fn each_kind_of_frame_is_judged_as_the_header_says_and_in_a_few_nanoseconds() {
    use aya::programs::{SchedClassifier, TestRun as _, TestRunOptions};
    bench(|_| {
        let mut object =
            aya::Ebpf::load(aya::include_bytes_aligned!("../../src/kernel/bpf/gate.bpf.o")).unwrap();
        let mut slots: aya::maps::HashMap<_, [u8; 16], u32> =
            object.take_map("gate_slots").unwrap().try_into().unwrap();
        let mut expiries: aya::maps::Array<_, u64> =
            object.take_map("gate_expiries").unwrap().try_into().unwrap();
        slots.insert(&VIP4.to_ipv6_mapped().octets(), &7, 0).unwrap();
        slots.insert(&VIP6.octets(), &9, 0).unwrap();
        for name in ["stead_ingress", "stead_egress"] {
            let program: &mut SchedClassifier = object.program_mut(name).unwrap().try_into().unwrap();
            program.load().unwrap();
        }
        let judge = |name: &str, frame: &[u8], repeat: u32| {
            let program: &SchedClassifier = object.program(name).unwrap().try_into().unwrap();
            let options = TestRunOptions { data_in: Some(frame), repeat, ..TestRunOptions::new() };
            let result = program.test_run(options).unwrap_or_else(|error| panic!("{error:?}: {frame:02x?}"));
            (result.return_value.cast_signed(), result.duration)
        };
        let verdict = |drops: bool| if drops { 2 } else { -1 };
        for case in cases() {
            assert_eq!(
                judge("stead_egress", &case.frame, 1).0,
                verdict(case.egress_drops),
                "egress: {}",
                case.what
            );
            assert_eq!(
                judge("stead_ingress", &case.frame, 1).0,
                verdict(case.ingress_drops),
                "ingress: {}",
                case.what
            );
        }
        for slot in [7, 9] {
            expiries.set(slot, &in_ms(60_000).as_ns(), 0).unwrap();
        }
        for case in cases() {
            assert_eq!(judge("stead_egress", &case.frame, 1).0, -1, "open egress: {}", case.what);
            assert_eq!(judge("stead_ingress", &case.frame, 1).0, -1, "open ingress: {}", case.what);
        }
        for (what, frame) in [
            ("not IP at all (the cost of measuring)", ethernet(0x88cc, &[0; 50])),
            ("IPv4, not gated", ipv4(HERE4, PEER4, 0)),
            ("IPv4, gated and open", ipv4(VIP4, PEER4, 0)),
            ("IPv6, gated and open", ipv6(VIP6, PEER6, 17, &[0; 8])),
        ] {
            println!(
                "FIGURE gate program, {what}: {:?} per packet",
                judge("stead_egress", &frame, 1_000_000).1
            );
        }
    });
}

fn cases() -> Vec<Case> {
    let case = |what, frame, egress_drops, ingress_drops| Case { what, frame, egress_drops, ingress_drops };
    let na = |target: Ipv6Addr| neighbour(136, target);
    let ns = |target: Ipv6Addr| neighbour(135, target);
    let hop_by_hop = |next: u8, body: &[u8]| [&[next, 0, 5, 2, 0, 0, 1, 0], body].concat();
    let fragment = |next: u8, offset: u16, body: &[u8]| {
        let [high, low] = (offset << 3).to_be_bytes();
        [&[next, 0, high, low, 0, 0, 0, 1], body].concat()
    };
    let nested = |levels: u8, body: &[u8]| {
        (0..levels).fold((58u8, body.to_vec()), |(next, body), _| {
            (60, [&[next, 0, 1, 4, 0, 0, 0, 0], &body[..]].concat())
        })
    };
    let (next7, nested7) = nested(7, &na(VIP6));
    let from_vip = ipv4(VIP4, PEER4, 0);
    vec![
        case("IPv4 from the address", from_vip.clone(), true, false),
        case("IPv4 to the address", ipv4(PEER4, VIP4, 0), false, true),
        case("IPv4 of others", ipv4(HERE4, PEER4, 0), false, false),
        case("a later IPv4 fragment from the address", ipv4(VIP4, PEER4, 185), true, false),
        case("a later IPv4 fragment to the address", ipv4(PEER4, VIP4, 185), false, true),
        case("VLAN-tagged IPv4 from the address", tagged(&[0x8100], &from_vip), true, false),
        case("double-tagged IPv4 from the address", tagged(&[0x88a8, 0x8100], &from_vip), true, false),
        case("VLAN-tagged ARP reply of the address", tagged(&[0x8100], &arp(2, VIP4, PEER4)), true, false),
        case("an ARP reply of the address", arp(2, VIP4, PEER4), true, false),
        case("an ARP request by the address", arp(1, VIP4, PEER4), true, false),
        case("an ARP request for the address", arp(1, PEER4, VIP4), false, true),
        case("a gratuitous request: dropped outbound, accepted inbound", arp(1, VIP4, VIP4), true, false),
        case("a gratuitous reply: likewise", arp(2, VIP4, VIP4), true, false),
        case(
            "an ARP probe for the address: ours goes out, another's is not answered",
            arp(1, Ipv4Addr::UNSPECIFIED, VIP4),
            false,
            true,
        ),
        case("ARP of others", arp(1, HERE4, PEER4), false, false),
        case("IPv6 from the address", ipv6(VIP6, PEER6, 17, &[0; 8]), true, false),
        case("IPv6 to the address", ipv6(PEER6, VIP6, 17, &[0; 8]), false, true),
        case("IPv6 of others", ipv6(HERE6, PEER6, 17, &[0; 8]), false, false),
        case(
            "an advertisement of the address from another source",
            ipv6(HERE6, PEER6, 58, &na(VIP6)),
            true,
            false,
        ),
        case("an advertisement of another target", ipv6(HERE6, PEER6, 58, &na(HERE6)), false, false),
        case("a solicitation of the address", ipv6(PEER6, HERE6, 58, &ns(VIP6)), false, true),
        case("a solicitation of another target", ipv6(PEER6, HERE6, 58, &ns(HERE6)), false, false),
        case(
            "an advertisement behind hop-by-hop options",
            ipv6(HERE6, PEER6, 0, &hop_by_hop(58, &na(VIP6))),
            true,
            false,
        ),
        case(
            "a solicitation behind hop-by-hop options",
            ipv6(PEER6, HERE6, 0, &hop_by_hop(58, &ns(VIP6))),
            false,
            true,
        ),
        case(
            "an advertisement in a first fragment",
            ipv6(HERE6, PEER6, 44, &fragment(58, 0, &na(VIP6))),
            true,
            false,
        ),
        case(
            "bytes that look like one in a later fragment",
            ipv6(HERE6, PEER6, 44, &fragment(58, 5, &na(VIP6))),
            false,
            false,
        ),
        case(
            "a later IPv6 fragment from the address",
            ipv6(VIP6, PEER6, 44, &fragment(58, 5, &[0; 8])),
            true,
            false,
        ),
        case("an advertisement behind seven headers", ipv6(HERE6, PEER6, next7, &nested7), true, false),
        case("VLAN-tagged advertisement", tagged(&[0x8100], &ipv6(HERE6, PEER6, 58, &na(VIP6))), true, false),
        case(
            "ARP cut off before its addresses",
            ethernet(0x0806, &[0, 1, 8, 0, 6, 4, 0, 2, 2, 0, 0, 0]),
            false,
            false,
        ),
        case("another ethertype", ethernet(0x88cc, &[0; 50]), false, false),
    ]
}

fn ethernet(ethertype: u16, body: &[u8]) -> Vec<u8> {
    [&PEER_MAC[..], &HERE_MAC, &ethertype.to_be_bytes(), body].concat()
}

fn tagged(tags: &[u16], frame: &[u8]) -> Vec<u8> {
    let tags: Vec<u8> = tags.iter().flat_map(|tag| [tag.to_be_bytes(), [0, 7]].concat()).collect();
    [&frame[..12], &tags, &frame[12..]].concat()
}

fn ipv4(from: Ipv4Addr, to: Ipv4Addr, fragment: u16) -> Vec<u8> {
    let [high, low] = fragment.to_be_bytes();
    let header =
        [&[0x45, 0, 0, 28, 0, 0, high, low, 64, 17, 0, 0][..], &from.octets(), &to.octets(), &[0; 8]]
            .concat();
    ethernet(0x0800, &header)
}

fn ipv6(from: Ipv6Addr, to: Ipv6Addr, next: u8, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(body.len()).unwrap().to_be_bytes();
    ethernet(
        0x86dd,
        &[&[0x60, 0, 0, 0, length[0], length[1], next, 255][..], &from.octets(), &to.octets(), body].concat(),
    )
}

fn neighbour(kind: u8, target: Ipv6Addr) -> Vec<u8> {
    [&[kind, 0, 0, 0, 0, 0, 0, 0][..], &target.octets()].concat()
}

fn arp(operation: u8, from: Ipv4Addr, to: Ipv4Addr) -> Vec<u8> {
    let head = [0, 1, 8, 0, 6, 4, 0, operation];
    ethernet(0x0806, &[&head[..], &HERE_MAC, &from.octets(), &[0; 6], &to.octets()].concat())
}

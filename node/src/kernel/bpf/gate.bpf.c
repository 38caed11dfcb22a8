// SPDX-License-Identifier: GPL-2.0 OR MIT
//
// The lease gate: drops the frames of a gated address after the expiry that the agent last wrote. A tc
// classifier for clsact or tcx, on ingress and egress of an Ethernet uplink.
//
// Invariant: it drops a frame or returns TC_ACT_UNSPEC (the same value as TCX_NEXT), so other programs on the
// hook still run. It accepts a frame only for an open gated address, and only with FINAL, which means that a
// gate of an earlier run is still attached and can no longer be opened. An unreadable slot counts as closed.
//
// DNS endpoints have no address of their own, so their ports on this host's addresses are gated. A closed
// port refuses visitors, so that a browser tries the next address at once: the packet gets REFUSED_MARK, and
// nft answers with a reset, or for UDP with ICMP (reset_rule.rs). Without nft, only resets can leave a closed
// port, and visitors wait. Peers are let through, because they check whether the site works here.
// With forwarding, nft gives refused segments to the forwarder instead (divert.rs), whose own segments pass.
//
// A frame belongs to an address that appears as:
//   egress   IPv4/IPv6 source; ARP sender; target of a neighbour advertisement.
//   ingress  IPv4/IPv6 destination; target of an ARP request; target of a neighbour solicitation.
// Outgoing solicitations and incoming announcements pass, so that a node that does not hold the address can
// reach and probe it. Addresses inside tunnels are ignored.
//
// Addresses are in a hash map, but expiries are in an array and are overwritten in place. An update would
// replace a hash element and reuse its memory at once, so a virtual CPU that stalls between lookup and load
// could read another address's expiry.
//
// Needs Linux 5.8 (bpf_ktime_get_boot_ns, bounded loops). Built by ./build into gate.bpf.o.

#include <linux/bpf.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define ADDRESSES_MAX 64 /* = gate_bpf.rs */
#define HOMES_MAX 256
#define REFUSED_MARK 0x5ead0c10 /* = reset_rule.rs */
#define FORWARDER_MARK 0x5ead0c11 /* = divert.rs */
#define TAGS_MAX 2
#define EXTENSIONS_MAX 8

#define TC_ACT_UNSPEC (-1)
#define TC_ACT_OK 0
#define TC_ACT_SHOT 2

/* The classification of a frame. */
#define NOT_GATED 0
#define CLOSED 1
#define OPEN 2
#define REFUSED 3

/* Set before loading. */
const volatile __u32 FINAL;

#define ETHERNET_BYTES 14
#define ETHERTYPE_IPV4 0x0800
#define ETHERTYPE_ARP 0x0806
#define ETHERTYPE_VLAN 0x8100
#define ETHERTYPE_IPV6 0x86dd
#define ETHERTYPE_QINQ 0x88a8

#define NEXT_HOP_BY_HOP 0
#define NEXT_TCP 6
#define NEXT_UDP 17
#define NEXT_ROUTING 43
#define NEXT_FRAGMENT 44
#define NEXT_AUTHENTICATION 51
#define NEXT_ICMPV6 58
#define NEXT_DESTINATION 60

#define TCP_FLAGS 13
#define TCP_RST 4

#define ARP_REQUEST 1
#define ND_SOLICITATION 135
#define ND_ADVERTISEMENT 136

/* An IPv6 address, or an IPv4 address as ::ffff:a.b.c.d; network order. */
struct address {
	__u32 word[4];
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, ADDRESSES_MAX);
	__type(key, struct address);
	__type(value, __u32);
} gate_slots SEC(".maps");

/* CLOCK_BOOTTIME nanoseconds; 0 = closed. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, ADDRESSES_MAX);
	__type(key, __u32);
	__type(value, __u64);
} gate_expiries SEC(".maps");

/* Maps a port (network order) to its slot. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, HOMES_MAX);
	__type(key, __u32);
	__type(value, __u32);
} gate_ports SEC(".maps");

/* The addresses of this host (HOME) and of its peers (FRIEND). */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, HOMES_MAX);
	__type(key, struct address);
	__type(value, __u32);
} gate_homes SEC(".maps");

#define HOME 1
#define FRIEND 2

static __always_inline int state_in(const __u32 *found)
{
	if (!found)
		return NOT_GATED;
	__u32 slot = *found;
	const volatile __u64 *expiry = bpf_map_lookup_elem(&gate_expiries, &slot);
	if (!expiry)
		return CLOSED;
	/* Read the expiry before the clock, so that a stall between the two fails closed. */
	__u64 until = *expiry;
	return bpf_ktime_get_boot_ns() >= until ? CLOSED : OPEN;
}

static __always_inline long read_address(struct __sk_buff *skb, __u32 offset, int ipv4, struct address *address)
{
	if (!ipv4)
		return bpf_skb_load_bytes(skb, offset, address, 16);
	address->word[2] = bpf_htonl(0xffff);
	return bpf_skb_load_bytes(skb, offset, &address->word[3], 4);
}

static __always_inline int state_at(struct __sk_buff *skb, __u32 offset, int ipv4)
{
	struct address address = {};
	if (read_address(skb, offset, ipv4, &address))
		return NOT_GATED;
	return state_in(bpf_map_lookup_elem(&gate_slots, &address));
}

static __always_inline int is(struct __sk_buff *skb, __u32 offset, int ipv4, __u32 what)
{
	struct address address = {};
	if (read_address(skb, offset, ipv4, &address))
		return 0;
	const __u32 *found = bpf_map_lookup_elem(&gate_homes, &address);
	return found && *found == what;
}

/* Classifies a frame by its local port. `source` and `destination` are the offsets of the addresses, and
 * `segment` is the offset of the ports. */
static __always_inline int port(struct __sk_buff *skb, __u32 source, __u32 destination, __u32 segment, __u8 next,
				int ipv4, int egress)
{
	if ((next != NEXT_TCP && next != NEXT_UDP) || !is(skb, egress ? source : destination, ipv4, HOME))
		return NOT_GATED;
	__be16 number;
	if (bpf_skb_load_bytes(skb, segment + (egress ? 0 : 2), &number, 2))
		return NOT_GATED;
	__u32 key = number;
	int state = state_in(bpf_map_lookup_elem(&gate_ports, &key));
	if (state != CLOSED)
		return state;
	if (is(skb, egress ? destination : source, ipv4, FRIEND))
		return NOT_GATED;
	if (!egress)
		return REFUSED;
	if (next == NEXT_UDP)
		return CLOSED;
	if (skb->mark == FORWARDER_MARK)
		return NOT_GATED;
	__u8 flags;
	return bpf_skb_load_bytes(skb, segment + TCP_FLAGS, &flags, 1) || !(flags & TCP_RST) ? CLOSED : NOT_GATED;
}

static __always_inline int arp(struct __sk_buff *skb, __u32 offset, int egress)
{
	struct {
		__be16 hardware, protocol;
		__u8 hardware_bytes, protocol_bytes;
		__be16 operation;
	} header;
	if (bpf_skb_load_bytes(skb, offset, &header, sizeof(header)) || header.protocol_bytes != 4)
		return 0;
	__u32 sender = offset + sizeof(header) + header.hardware_bytes;
	if (egress)
		return state_at(skb, sender, 1);
	if (header.operation != bpf_htons(ARP_REQUEST))
		return 0;
	/* An announcement (sender = target) must reach this host's own neighbour table. */
	__u32 target = sender + 4 + header.hardware_bytes;
	__u32 from, to;
	if (bpf_skb_load_bytes(skb, sender, &from, 4) || bpf_skb_load_bytes(skb, target, &to, 4) || from == to)
		return 0;
	return state_at(skb, target, 1);
}

/* Skips at most EXTENSIONS_MAX extension headers. Returns the protocol, or NEXT_FRAGMENT if there is none. */
static __always_inline __u8 transport(struct __sk_buff *skb, __u32 *at, __u8 next)
{
	__u32 offset = *at;
	for (int i = 0; i < EXTENSIONS_MAX; i++) {
		struct {
			__u8 next, length;
			__be16 fragment;
		} header;
		if (next != NEXT_HOP_BY_HOP && next != NEXT_ROUTING && next != NEXT_FRAGMENT &&
		    next != NEXT_AUTHENTICATION && next != NEXT_DESTINATION)
			break;
		if (bpf_skb_load_bytes(skb, offset, &header, sizeof(header)))
			return NEXT_FRAGMENT;
		if (next == NEXT_FRAGMENT) {
			if (header.fragment & bpf_htons(0xfff8))
				return NEXT_FRAGMENT; /* a later fragment has no transport header */
			offset += 8;
		} else if (next == NEXT_AUTHENTICATION) {
			offset += (header.length + 2) * 4;
		} else {
			offset += (header.length + 1) * 8;
		}
		next = header.next;
	}
	*at = offset;
	return next;
}

/* The target of a neighbour message. */
static __always_inline int neighbour(struct __sk_buff *skb, __u32 offset, int egress)
{
	__u8 type;
	if (bpf_skb_load_bytes(skb, offset, &type, 1) || type != (egress ? ND_ADVERTISEMENT : ND_SOLICITATION))
		return NOT_GATED;
	return state_at(skb, offset + 8, 0);
}

static __always_inline int ipv4(struct __sk_buff *skb, __u32 offset, int egress)
{
	struct {
		__u8 version_length, service;
		__be16 bytes, id, fragment;
		__u8 hops, next;
	} header;
	int state = state_at(skb, offset + (egress ? 12 : 16), 1);
	if (state != NOT_GATED || bpf_skb_load_bytes(skb, offset, &header, sizeof(header)) ||
	    header.fragment & bpf_htons(0x1fff))
		return state;
	__u32 segment = offset + (header.version_length & 15) * 4;
	return port(skb, offset + 12, offset + 16, segment, header.next, 1, egress);
}

static __always_inline int ipv6(struct __sk_buff *skb, __u32 offset, int egress)
{
	__u8 next;
	int state = state_at(skb, offset + (egress ? 8 : 24), 0);
	if (state == CLOSED || bpf_skb_load_bytes(skb, offset + 6, &next, 1))
		return state;
	__u32 segment = offset + 40;
	next = transport(skb, &segment, next);
	int target = next == NEXT_ICMPV6 ? neighbour(skb, segment, egress) : NOT_GATED;
	if (target != NOT_GATED || state != NOT_GATED)
		return target == NOT_GATED ? state : target;
	return port(skb, offset + 8, offset + 24, segment, next, 0, egress);
}

static __always_inline int gate(struct __sk_buff *skb, int egress)
{
	__u32 offset = ETHERNET_BYTES;
	__be16 type;
	if (bpf_skb_load_bytes(skb, offset - 2, &type, 2))
		return TC_ACT_UNSPEC;
	for (int i = 0; i < TAGS_MAX; i++) {
		if (type != bpf_htons(ETHERTYPE_VLAN) && type != bpf_htons(ETHERTYPE_QINQ))
			break;
		offset += 4;
		if (bpf_skb_load_bytes(skb, offset - 2, &type, 2))
			return TC_ACT_UNSPEC;
	}
	int state = NOT_GATED;
	if (type == bpf_htons(ETHERTYPE_IPV4))
		state = ipv4(skb, offset, egress);
	else if (type == bpf_htons(ETHERTYPE_IPV6))
		state = ipv6(skb, offset, egress);
	else if (type == bpf_htons(ETHERTYPE_ARP))
		state = arp(skb, offset, egress);
	if (state == CLOSED)
		return TC_ACT_SHOT;
	if (state == REFUSED)
		skb->mark = REFUSED_MARK;
	return state == OPEN && FINAL ? TC_ACT_OK : TC_ACT_UNSPEC;
}

SEC("classifier")
int stead_ingress(struct __sk_buff *skb)
{
	return gate(skb, 0);
}

SEC("classifier")
int stead_egress(struct __sk_buff *skb)
{
	return gate(skb, 1);
}

char LICENSE[] SEC("license") = "Dual MIT/GPL";

//! Each test makes a server in a network namespace of its own, with the uplink eth0, the VPN wg0 and the bridge docker0.

use std::collections::BTreeSet;
use std::net::{TcpListener, UdpSocket};

use stead_proto::features::restrictions::ports::{
    Admission, Enforced, Measurement, RateLimit, Scope, Service,
};
use stead_proto::features::restrictions::sources::{Sources, mentions};
use stead_test_attribute::needs;

use crate::base::sys;
use crate::features::restrictions::network::{Network, Sockets};
use crate::features::restrictions::table::{self, Surroundings};
use crate::features::restrictions::{run, twin};

const WEB: Service = Service::Tcp(80);
const VPN: Service = Service::Udp(51_820);
const NFT: [&str; 3] = ["nft", "-f", "-"];
const ADDRESSES: &str = "link set lo up\nlink set eth0 up\nlink set wg0 up\nlink set docker0 up
address add 203.0.113.5/24 dev eth0\naddress add 2001:db8:5::5/64 dev eth0 nodad\naddress add 10.8.0.1/24 dev wg0
address add 172.17.0.1/16 dev docker0\nroute add default dev eth0\n";
const EVERYBODY: &str = "0.0.0.0/0 ::/0";

#[needs(root, "ip", "nft")]
#[test]
fn a_server_without_rules_admits_everybody_where_it_listens() {
    let measured = measure(&["[::]:22", "0.0.0.0:8080"], &[]);
    assert_eq!(sources(&measured, Service::Ssh), of(EVERYBODY));
    assert_eq!(sources(&measured, Service::Tcp(8_080)), of(EVERYBODY));
    assert!(measured.iter().all(|(service, _)| *service != WEB), "nothing listens there");
}

#[needs(root, "ip", "nft")]
#[test]
fn sets_jumps_both_families_and_udp_of_nftables_are_measured() {
    let rules = "table inet mine {
        set office { type ipv4_addr; flags interval; elements = { 192.0.2.0/24, 198.51.100.7 }; }
        chain web { ip saddr 192.0.2.66 drop; ip saddr @office accept; ip6 saddr 2001:db8:1::/48 accept; }
        chain input {
            type filter hook input priority 0; policy drop;
            tcp dport 80 jump web
            tcp dport 22 limit rate 1/minute burst 1 packets accept
            udp dport 51820 ip saddr 198.51.100.7 accept
        }
    }";
    let measured = measure(&["[::]:22", "[::]:80", "[::]:6379"], &[(&NFT, rules)]);
    assert_eq!(
        sources(&measured, WEB),
        of("192.0.2.0-192.0.2.65 192.0.2.67-192.0.2.255 198.51.100.7 2001:db8:1::/48")
    );
    assert_eq!(sources(&measured, Service::Ssh), of(EVERYBODY), "a limit on the rate refuses nobody");
    assert_eq!(sources(&measured, Service::Tcp(6_379)), of(""));
    assert_eq!(sources(&measured, VPN), of("198.51.100.7"));
}

#[needs(root, "ip", "nft", "iptables")]
#[test]
fn both_variants_of_iptables_are_measured_with_the_matches_that_nft_cannot_print() {
    let rules = "*filter\n:INPUT DROP [0:0]
-A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT
-A INPUT -p tcp --dport 22 -m conntrack --ctstate NEW -m recent --set
-A INPUT -p tcp --dport 22 -m conntrack --ctstate NEW -m recent --update --seconds 30 --hitcount 6 -j REJECT
-A INPUT -p tcp --dport 22 -m limit --limit 1/min --limit-burst 1 -j ACCEPT
-A INPUT -p tcp -m multiport --dports 80,443 -s 192.0.2.8/29 -j ACCEPT\nCOMMIT\n";
    for variant in ["iptables-nft-restore", "iptables-legacy-restore"] {
        let measured = measure(&["0.0.0.0:22", "0.0.0.0:80"], &[(&[variant], rules)]);
        assert_eq!(sources(&measured, WEB), of("192.0.2.8/29"), "{variant}: IPv6 is closed with it");
        assert_eq!(sources(&measured, Service::Ssh), of(EVERYBODY), "{variant}");
    }
}

#[needs(root, "ip", "nft", "iptables")]
#[test]
fn a_published_port_of_a_container_obeys_the_forward_rules_and_not_the_input_rules() {
    let rules = "*nat\n-A PREROUTING ! -i docker0 -p tcp --dport 80 -m addrtype --dst-type LOCAL -j DNAT --to-destination 172.17.0.2:8080\nCOMMIT
*filter\n:INPUT DROP [0:0]\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n-A FORWARD -j DOCKER-USER\n-A FORWARD -o docker0 -j ACCEPT
-A DOCKER-USER -i eth0 ! -s 192.0.2.0/24 -p tcp -m conntrack --ctorigdstport 80 -j DROP\nCOMMIT\n";
    let measured = measure(&[], &[(&["iptables-nft-restore"], rules)]);
    assert_eq!(sources(&measured, WEB), of("192.0.2.0/24"));
}

#[needs(root, "ip", "nft")]
#[test]
fn a_port_for_a_vpn_is_open_only_there_by_a_rule_or_by_its_address() {
    let rules = r#"table inet mine { chain input { type filter hook input priority 0; tcp dport 80 iifname != "wg0" drop; }; }"#;
    let measured = measure(&["10.8.0.1:22", "[::]:80"], &[(&NFT, rules)]);
    let expected = Admission { by_interface: [("wg0".into(), of(EVERYBODY))].into(), ..Admission::default() };
    for service in [Service::Ssh, WEB] {
        assert!(measured.contains(&(service, expected.clone())), "{service}: {measured:?}");
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn a_long_list_of_bans_does_not_hide_a_short_list_of_friends() {
    let bans = Vec::from_iter(
        (0..30_000_u32).map(|n| std::net::Ipv4Addr::from_bits(0x0b00_0001 + 4 * n).to_string()),
    )
    .join(", ");
    let rules = format!(
        "table inet mine {{
            set bans {{ type ipv4_addr; elements = {{ {bans} }}; }}
            set friends {{ type ipv4_addr; elements = {{ 192.0.2.7 }}; }}
            chain input {{ type filter hook input priority 0; policy drop; ip saddr @bans drop; ip saddr @friends accept; }}
        }}"
    );
    assert_eq!(sources(&measure(&["[::]:80"], &[(&NFT, &rules)]), WEB), of("192.0.2.7"));
}

#[needs(root, "ip", "nft")]
#[test]
fn the_table_of_a_standby_admits_what_was_measured_and_the_operator_and_the_peers() {
    let private = |service| Enforced {
        service,
        admission: Admission {
            sources: of("192.0.2.0/24 2001:db8:1::/48"),
            by_interface: [("wg0".into(), of(EVERYBODY))].into(),
            rate_limit: None,
        },
        scope: Scope::AllConnections,
        is_in_doubt: false,
    };
    let around = Surroundings {
        uplink: "eth0".into(),
        ssh_ports: [22].into(),
        public_ports: [80].into(),
        peers: [[198, 51, 100, 2].into()].into(),
        operator: vec![[198, 51, 100, 9].into()],
    };
    // Under its real name, a measurement would leave it out.
    let script =
        table::script("standby", Scope::AllConnections, &[Service::Ssh, WEB, VPN].map(private), &around);
    let measured = measure(&["[::]:22", "[::]:80", "[::]:8080"], &[(&NFT, &script)]);
    assert_eq!(
        sources(&measured, Service::Ssh),
        of("192.0.2.0/24 2001:db8:1::/48 198.51.100.2 198.51.100.9")
    );
    assert_eq!(sources(&measured, WEB), of("192.0.2.0/24 2001:db8:1::/48 198.51.100.2"));
    assert_eq!(sources(&measured, VPN), of("192.0.2.0/24 2001:db8:1::/48"));
    assert_eq!(sources(&measured, Service::Tcp(8_080)), of(EVERYBODY));
    assert_eq!(measured[0].1.by_interface["wg0"], of(EVERYBODY));
}

#[needs(root, "ip", "nft", "iptables")]
#[test]
fn a_limit_on_the_rate_of_logins_is_measured_and_holds_on_the_standby() {
    let of_ufw = "*filter\n-A INPUT -s 192.0.2.0/24 -j ACCEPT
-A INPUT -p tcp --dport 22 -m conntrack --ctstate NEW -m recent --set
-A INPUT -p tcp --dport 22 -m conntrack --ctstate NEW -m recent --update --seconds 30 --hitcount 6 -j REJECT\nCOMMIT\n";
    let (_, admission) = measure(&["0.0.0.0:22"], &[(&["iptables-nft-restore"], of_ufw)]).remove(0);
    let limit = RateLimit { burst: 5, exempt: of("192.0.2.0/24") };
    assert_eq!(admission, Admission { rate_limit: Some(limit), ..Admission::everybody() });

    let rule =
        Enforced { service: Service::Ssh, admission, scope: Scope::AllConnections, is_in_doubt: false };
    let operator = vec![[198, 51, 100, 9].into()];
    let around =
        Surroundings { uplink: "eth0".into(), ssh_ports: [22].into(), operator, ..Default::default() };
    let script = table::script("standby", Scope::AllConnections, &[rule], &around);
    let limit = RateLimit { burst: 5, exempt: of("192.0.2.0/24 198.51.100.9") };
    assert_eq!(measure(&["[::]:22"], &[(&NFT, &script)])[0].1.rate_limit, Some(limit));

    let for_all_together = "table inet mine { chain input { type filter hook input priority 0; tcp dport 22 limit rate over 3/minute burst 3 packets drop; }; }";
    let limit = RateLimit { burst: 3, exempt: of("") };
    assert_eq!(measure(&["[::]:22"], &[(&NFT, for_all_together)])[0].1.rate_limit, Some(limit));
}

/// `rules` are commands with their input.
fn measure(listeners: &[&str], rules: &[(&[&str], &str)]) -> Measurement {
    let server = || {
        sys::enter_new_network().unwrap();
        let _devices = ["eth0", "wg0", "docker0"].map(|name| sys::open_tun(name).unwrap());
        run("ip", &["-batch", "-"], ADDRESSES).unwrap();
        let _listeners = Vec::from_iter(listeners.iter().map(|at| TcpListener::bind(at).unwrap()));
        let _vpn = UdpSocket::bind("[::]:51820").unwrap();
        for (command, input) in rules {
            run(command[0], &command[1..], input).unwrap();
        }
        let (network, sockets) = (Network::read().unwrap(), Sockets::read());
        twin::measure(&network, &sockets, 22, &twin::services(&sockets, 22, &BTreeSet::from([WEB, VPN])))
            .unwrap()
    };
    std::thread::scope(|scope| scope.spawn(server).join().unwrap())
}

fn sources(measured: &Measurement, service: Service) -> Sources {
    measured.iter().find(|(known, _)| *known == service).unwrap().1.sources.clone()
}

fn of(text: &str) -> Sources {
    mentions(text).collect()
}

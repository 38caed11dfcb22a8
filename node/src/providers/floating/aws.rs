//! Elastic IPs of AWS. The key needs `ec2:DescribeInstances`, `ec2:DescribeAddresses` and `ec2:AssociateAddress`.
//!
//! On the primary private address of an instance, an Elastic IP would replace the public address by which the mesh knows that server. So
//! it is associated with a secondary private address, at which visitors arrive.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use stead_proto::floating_ip::FloatingIp;

use super::{Account, Failure, Machine, Provider};
use crate::aws::{Aws, element, elements};

const VERSION: &str = "2016-11-15";
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct ElasticIp {
    server: Server,
    address: String,
    allocation: String,
    interface: String,
    private: String,
}

impl ElasticIp {
    pub(super) fn open(
        floating: &FloatingIp,
        address: IpAddr,
        own: &BTreeSet<IpAddr>,
    ) -> Result<Self, Failure> {
        let server = Server::find(Account::of(floating), own)?
            .ok_or_else(|| super::no_server("AWS has no instance", own, "in this region"))?;
        let address = address.to_string();
        let allocation =
            element(&server.call("DescribeAddresses", &[("PublicIp.1", &address)])?, "allocationId")
                .ok_or_else(|| Failure::Refused(format!("AWS has no Elastic IP {address} in this region")))?;
        let instance = server.describe()?;
        let mut secondary =
            elements(&element(&instance, "privateIpAddressesSet").unwrap_or_default(), "item");
        secondary.retain(|item| element(item, "primary").as_deref() == Some("false"));
        let with = |public: Option<&str>| {
            secondary.iter().find(|item| element(item, "publicIp").as_deref() == public)
        };
        let private =
            with(Some(&address)).or_else(|| with(None)).and_then(|item| element(item, "privateIpAddress"));
        let (interface, private) = element(&instance, "networkInterfaceId").zip(private).ok_or_else(|| {
            Failure::Refused(format!(
                "the instance {} has no free secondary private address for {address}: assign one to its network interface",
                server.id
            ))
        })?;
        Ok(Self { server, address, allocation, interface, private })
    }

    fn association(&self) -> Vec<(&str, &str)> {
        vec![
            ("AllocationId", &self.allocation),
            ("AllowReassociation", "true"),
            ("NetworkInterfaceId", &self.interface),
            ("PrivateIpAddress", &self.private),
        ]
    }
}

impl Provider for ElasticIp {
    fn is_routed_here(&mut self) -> Result<bool, Failure> {
        let found = self.server.call("DescribeAddresses", &[("PublicIp.1", &self.address)])?;
        Ok(element(&found, "networkInterfaceId").as_ref() == Some(&self.interface))
    }

    fn route_here(&mut self) -> Result<(), Failure> {
        self.server.call("AssociateAddress", &self.association())?;
        super::poll("AWS", MOVE_TIMEOUT, || self.is_routed_here())
    }

    fn may_route(&mut self) -> Result<(), Failure> {
        let dry = [self.association(), vec![("DryRun", "true")]].concat();
        let reply = self.server.aws.action(VERSION, "AssociateAddress", &dry)?;
        if reply.code().as_deref() == Some("DryRunOperation") { Ok(()) } else { reply.checked().map(drop) }
    }

    fn arrives_at(&self) -> Option<IpAddr> {
        self.private.parse().ok()
    }
}

#[derive(Debug)]
pub(super) struct Server {
    aws: Aws,
    id: String,
}

impl Server {
    pub(super) fn find(account: Account<'_>, own: &BTreeSet<IpAddr>) -> Result<Option<Self>, Failure> {
        let region = account.region()?;
        let url = account.url.map_or_else(|| format!("https://ec2.{region}.amazonaws.com"), Into::into);
        let aws = Aws::open(&url, "ec2", region, account.token_file)?;
        for address in own {
            let filter = match address {
                IpAddr::V4(address) if address.is_private() => "private-ip-address",
                IpAddr::V4(_) => "ip-address",
                IpAddr::V6(_) => "network-interface.ipv6-addresses.ipv6-address",
            };
            let query = [("Filter.1.Name", filter), ("Filter.1.Value.1", &address.to_string())];
            let found = aws.action(VERSION, "DescribeInstances", &query)?.checked()?;
            // Instances of two networks may have the same private address.
            if let [id] = elements(&found, "instanceId").as_slice() {
                return Ok(Some(Self { aws, id: id.clone() }));
            }
        }
        Ok(None)
    }

    fn describe(&self) -> Result<String, Failure> {
        self.call("DescribeInstances", &[("InstanceId.1", &self.id)])
    }

    fn call(&self, action: &str, arguments: &[(&str, &str)]) -> Result<String, Failure> {
        self.aws.action(VERSION, action, arguments)?.checked()
    }
}

impl Machine for Server {
    fn power_off(&self) -> Result<bool, Failure> {
        let state = element(&self.describe()?, "instanceState").and_then(|state| element(&state, "name"));
        if state.as_deref() == Some("stopped") {
            return Ok(true);
        }
        self.call(
            "StopInstances",
            &[("InstanceId.1", &self.id), ("Force", "true"), ("SkipOsShutdown", "true")],
        )
        .map(|_| false)
    }

    fn use_only_firewall(&self, id: &str) -> Result<bool, Failure> {
        let instance = self.describe()?;
        if BTreeSet::from_iter(elements(&instance, "groupId")) == [id.to_owned()].into() {
            return Ok(true);
        }
        for interface in elements(&instance, "networkInterfaceId") {
            self.call(
                "ModifyNetworkInterfaceAttribute",
                &[("NetworkInterfaceId", &interface), ("SecurityGroupId.1", id)],
            )?;
        }
        Ok(false)
    }
}

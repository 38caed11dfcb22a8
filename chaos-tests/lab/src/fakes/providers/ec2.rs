//! EC2 of AWS: instances with one network interface each, and an Elastic IP.

use super::aws_model::AwsModel;
use super::machines::{Fleet, id};
use super::{Call, ProviderApi, Reply, Specified};

/// An account's resources in one region.
#[derive(Clone, Debug, Default)]
pub struct Ec2 {
    pub fleet: Fleet,
    /// Gives instances only their primary private address.
    pub lacks_secondary: bool,
}

impl Ec2 {
    fn instance(&self, place: usize) -> String {
        let Fleet { servers, floating, holder, fenced } = &self.fleet;
        let address = |network: u8, public: Option<String>| {
            let public = public.map(|ip| xml("association/publicIp", ip)).unwrap_or_default();
            xml(
                "item",
                xml("privateIpAddress", format!("10.0.{network}.{place}"))
                    + &xml("primary", network == 0)
                    + &public,
            )
        };
        let mut addresses = address(0, Some(servers[place].to_string()));
        if !self.lacks_secondary {
            addresses += &address(1, (*holder == Some(place)).then(|| floating.clone()));
        }
        let groups: String = fenced.firewalls_of(place).map(|group| xml("item/groupId", group)).collect();
        let interface = [
            xml("networkInterfaceId", format!("eni-{place}")),
            xml("groupSet", groups),
            xml("privateIpAddressesSet", addresses),
        ];
        let instance = [
            xml("instanceId", format!("i-{place}")),
            xml("instanceState/name", fenced.power(place, "running", "stopped")),
            xml("networkInterfaceSet/item", interface.concat()),
        ];
        xml("item/instancesSet/item", instance.concat())
    }
}

impl ProviderApi for Ec2 {
    fn specification() -> Box<dyn Specified> {
        Box::new(AwsModel::read(include_str!("../../../../api/aws-ec2.json")))
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let (action, fleet) = (call.asks("Action"), &mut self.fleet);
        let content = match action {
            _ if call.asks("DryRun") == "true" => {
                return Self::error(412, "DryRunOperation", "It would have succeeded");
            }
            "DescribeInstances" => {
                let named = call.query.get("InstanceId.1").map(|instance| id(instance));
                let found = named.or_else(|| fleet.with_address(call.asks("Filter.1.Value.1")));
                xml("reservationSet", found.map(|place| self.instance(place)).unwrap_or_default())
            }
            "DescribeAddresses" if call.asks("PublicIp.1") == fleet.floating => {
                let interface = fleet.holder.map(|place| xml("networkInterfaceId", format!("eni-{place}")));
                xml("addressesSet/item", xml("allocationId", "eipalloc-1") + &interface.unwrap_or_default())
            }
            "AssociateAddress" if call.asks("PrivateIpAddress").starts_with("10.0.1.") => {
                fleet.holder = Some(id(call.asks("NetworkInterfaceId")));
                xml("associationId", "eipassoc-1")
            }
            "StopInstances" => {
                fleet.fenced.off.insert(id(call.asks("InstanceId.1")));
                xml("instancesSet/item/currentState/name", "stopping")
            }
            "ModifyNetworkInterfaceAttribute" => {
                fleet.fenced.replace_firewalls(
                    id(call.asks("NetworkInterfaceId")),
                    id(call.asks("SecurityGroupId.1")),
                );
                String::new()
            }
            _ => return Self::error(400, "InvalidAddress.NotFound", "Address not found"),
        };
        reply(200, &xml(&format!("{action}Response"), content))
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        reply(status, &xml("Response/Errors/Error", xml("Code", code) + &xml("Message", message)))
    }
}

/// `content` inside the elements of a path such as `outer/inner`.
pub(super) fn xml(path: &str, content: impl ToString) -> String {
    path.rsplit('/').fold(content.to_string(), |inner, tag| format!("<{tag}>{inner}</{tag}>"))
}

fn reply(status: u16, body: &str) -> Reply {
    Reply { status, body: format!("<?xml version=\"1.0\"?>\n{body}").into() }
}

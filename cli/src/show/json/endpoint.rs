//! The endpoints, and who holds each.

use serde::Serialize;

/// One endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Endpoint {
    /// What the site calls it.
    pub name: String,
    /// The public address, or the name if visitors find it by that alone.
    pub address: String,
    /// The ports that visitors use.
    pub ports: Vec<u16>,
    /// `vip`, `exec`, `dns` or `floating-ip`.
    pub driver: &'static str,
    /// The services that have to be healthy on its holder.
    pub services: Vec<String>,
    /// How long a holder may serve without renewing.
    pub lease_ms: u32,
    /// `served`, `holding-page`, `contested`, `unsure` or `vacant`.
    pub state: &'static str,
    /// Who holds it.
    pub holder: Option<String>,
    /// Under which epoch: `plan.rank`.
    pub epoch: Option<String>,
    /// How many voters have promised it to the holder.
    pub promises: usize,
    /// How many voters there are.
    pub voters: usize,
    /// Who says that it serves it; more than one is an emergency.
    pub serving: Vec<String>,
    /// The nodes of the plan, the wanted holder first.
    pub plan: Vec<String>,
    /// Who would serve it if its holder fell silent now; nothing if nobody could.
    pub next: Option<String>,
    /// What its drivers complain of, by node.
    pub troubles: Vec<Trouble>,
    /// How visitors are routed to the holder, if a DNS service or a provider does that.
    pub routing: Option<Routing>,
}

/// How a DNS service or a provider routes visitors to the holder of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Routing {
    /// `pending`, `active` or `failed`.
    pub state: &'static str,
    /// Since when it is active.
    pub since_unix_ms: Option<u64>,
    /// The time from the takeover until then.
    pub took_ms: Option<u64>,
    /// Until when resolvers may still return the address of the last holder.
    pub old_until_unix_ms: Option<u64>,
    /// Why it failed.
    pub reason: Option<String>,
}

/// A complaint of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Trouble {
    /// Whose.
    pub node: String,
    /// What.
    pub text: String,
}

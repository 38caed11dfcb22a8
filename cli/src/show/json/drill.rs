//! What `stead drill` prints.

use serde::Serialize;

/// `drill`: an endpoint was moved and moved back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Drill {
    /// Which endpoint.
    pub endpoint: String,
    /// Where it is at home.
    pub from: String,
    /// Where it was moved.
    pub to: String,
    /// Until the other one served, from the order on; `null` if it never did.
    pub there_ms: Option<u64>,
    /// Until it was served at home again; `null` if that did not come about.
    pub back_ms: Option<u64>,
    /// How long a visitor from here would have waited at most; `null` if the address cannot be reached from here.
    pub visitors_waited_ms: Option<u64>,
    /// The same, until the end of the drill, for one whose resolver keeps answers for their TTL; `null` without `dns`.
    pub cached_visitors_waited_ms: Option<u64>,
    /// Whether a DNS service or a provider routes its visitors: the times above are until new ones reach the server.
    pub routed: bool,
    /// For how long nobody served it, as the node saw that saw most of it.
    pub unserved_ms: Option<u64>,
    /// Whether it went there and back, within the time that was allowed.
    pub passed: bool,
    /// Whether it was cut short from outside; it is moved back all the same.
    pub interrupted: bool,
    /// The number of its incident.
    pub incident: Option<u64>,
}

//! `stead drill`: the result.

use crate::json::Drill;

/// The lines, which are also what the incident says.
pub(crate) fn drill(drill: &Drill) -> String {
    let Drill { endpoint, from, to, there_ms, back_ms, visitors_waited_ms, unserved_ms, .. } = drill;
    let mut text = match (there_ms, back_ms) {
        (_, Some(back)) if drill.interrupted => {
            format!("the drill was interrupted; {endpoint} returned to {from} within {back} ms")
        }
        (Some(there), Some(back)) => {
            format!("{endpoint} moved from {from} to {to} in {there} ms, and back in {back} ms")
        }
        (None, Some(_)) => format!("{to} did not take {endpoint} over in time; {from} serves it again"),
        (_, None) => format!("{endpoint} did not return to {from}: run `stead move {endpoint} --to {from}`"),
    };
    if drill.routed {
        text.push_str(", until new visitors reached the server");
    }
    match visitors_waited_ms {
        Some(waited) => text.push_str(&format!("; visitors from this machine waited at most {waited} ms")),
        None => text.push_str("; this machine cannot reach its address"),
    }
    if let Some(waited) = drill.cached_visitors_waited_ms {
        text.push_str(&format!(", or {waited} ms if their resolver kept the old address"));
    }
    if let Some(unserved) = unserved_ms {
        text.push_str(&format!("; according to the servers, it was not served for {unserved} ms"));
    }
    text.push_str(".\n");
    text
}

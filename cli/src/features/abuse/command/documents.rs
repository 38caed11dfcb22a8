//! Writes a [`Case`] as text and as X-ARF 4. Neither names the site's other servers.

use super::case::Case;
use super::signature::NAMESPACE;
use crate::words::{date, hex, list};
use base64ct::{Base64, Encoding as _};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use std::fmt::Write as _;
use stead_proto::features::abuse::spec::AbuseSpec;

pub(super) fn subject(case: &Case) -> String {
    format!("Statement about the server {}", case.address)
}

pub(super) fn text(case: &Case, spec: &AbuseSpec, public_key: &str) -> String {
    let mut text = format!("{}\n\n{}\n\n", subject(case), finding(case));
    if let Some(volume) = case.volume {
        let end = if volume.has_ended { "Over by" } else { "Counted until" };
        let rows = [
            ("Start", date(case.began_unix_ms)),
            (end, date(volume.until_unix_ms)),
            ("SYN packets", format!("{}, at most {} a second", volume.sent, volume.peak_per_s)),
            ("Blocked on the server", volume.sent.saturating_sub(volume.escaped).to_string()),
            ("Left the server", volume.escaped.to_string()),
        ];
        text.extend(rows.map(|(name, value)| format!("{:<23}{value}\n", format!("{name}:"))));
    } else {
        let _ =
            writeln!(text, "First recorded at {}. No count of packets is stored.", date(case.began_unix_ms));
    }
    if !case.targets.is_empty() {
        let _ = writeln!(
            text,
            "{:<23}{}",
            "Main targets:",
            list(&Vec::from_iter(case.targets.iter().map(ToString::to_string)))
        );
    }
    text.push_str("\nActions taken:\n");
    text.extend(case.actions.iter().map(|(unix_ms, what)| format!("{}  {what}\n", date(*unix_ms))));
    if case.actions.is_empty() {
        text.push_str("None is recorded.\n");
    }
    let _ = write!(
        text,
        "\nTimes are UTC. The counts come from the server's own kernel.\n\n{} <{}>\n\n\
         Signed with {public_key}\n\
         Check: ssh-keygen -Y check-novalidate -n {NAMESPACE} -s statement.txt.sig < statement.txt\n",
        spec.name, spec.contact
    );
    text
}

/// The type `ddos` would need a source port, which the sensors do not record.
pub(super) fn xarf(case: &Case, spec: &AbuseSpec, text: &str) -> Value {
    let domain = spec.contact.rsplit('@').next();
    let contact = json!({ "org": spec.name, "contact": spec.contact, "domain": domain });
    let id = digest(&SHA256, format!("stead abuse report {} {}", case.cluster, case.incident).as_bytes());
    let mut report = json!({
        "xarf_version": "4.2.0",
        "report_id": stead_node::base::text::uuid(*id.as_ref().first_chunk().expect("SHA-256 has 32 bytes")),
        "timestamp": rfc_3339(case.began_unix_ms),
        "reporter": contact,
        "sender": contact,
        "source_identifier": case.address,
        "category": "infrastructure",
        "type": "compromised_server",
        "compromise_method": "unknown",
        "evidence_source": "traffic_monitoring",
        "confidence": if case.is_compromised { 1.0 } else { 0.5 },
        "description": finding(case),
        "evidence": [{
            "content_type": "text/plain",
            "description": "The operator's statement: times, volume and actions taken",
            "payload": Base64::encode_string(text.as_bytes()),
            "hash": format!("sha256:{}", hex(digest(&SHA256, text.as_bytes()).as_ref())),
        }],
    });
    if let (Some(volume), Some(fields)) = (case.volume, report.as_object_mut()) {
        let more = json!({
            "attack_vector": "syn_flood",
            "first_seen": rfc_3339(case.began_unix_ms),
            "last_seen": rfc_3339(volume.until_unix_ms),
            "peak_pps": volume.peak_per_s,
            "packets_attempted": volume.sent,
            "packets_left": volume.escaped,
            "targets": case.targets,
        });
        fields.extend(more.as_object().cloned().unwrap_or_default());
    }
    report
}

fn finding(case: &Case) -> &'static str {
    match (case.volume.is_some() || !case.targets.is_empty(), case.is_compromised) {
        (true, true) => "This server of mine sent a SYN flood without my consent. I consider it compromised.",
        (true, false) => {
            "This server of mine opened unusually many connections. A flood is suspected, but not proven."
        }
        (false, true) => "I consider this server of mine compromised.",
        (false, false) => "My monitoring has recorded no flood from this server of mine.",
    }
}

fn rfc_3339(unix_ms: u64) -> String {
    date(unix_ms).replace(' ', "T")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Agreement;
    use crate::sample;

    #[test]
    fn only_an_incident_about_a_sender_has_a_statement_and_it_claims_no_more_than_is_stored() {
        let spec = AbuseSpec { name: "Ann".into(), contact: "ann@example.org".into(), mail: None };
        let statements = [sample::flooded(), sample::cut_off()].map(|answers| {
            let agreement = Agreement::of(&answers);
            let state = agreement.state().unwrap();
            let cases =
                state.incidents.iter().filter_map(|incident| Case::of(&agreement, state, incident.id).ok());
            String::from_iter(cases.map(|case| text(&case, &spec, "KEY")))
        });
        insta::assert_snapshot!(statements.join("\n"));
    }
}

//! Floods and detector findings as text, and sparklines of rates.

use super::paint::{Paint, tone};
use crate::json::{DetectorLevel, DetectorState, InboundFlood, Opinion, OutboundFlood, Posture, Traffic};
use crate::words::{ago, span};

/// The minimum scale of a sparkline, so that single connections do not look like peaks.
const FULL_MIN: u32 = 10;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// The findings about a node's traffic, one per line.
pub(crate) fn traffic_findings(node: &Traffic, paint: Paint, now_unix_ms: u64) -> Vec<String> {
    let mut lines = Vec::new();
    match (node.opinion, node.age_ms, &node.out) {
        (Opinion::Silent, Some(age), _) => lines.push(format!(
            "It does not answer ({}). These are its last figures, from {} ago.",
            node.details.join("; "),
            span(age)
        )),
        (Opinion::Silent, None, _) => lines.push(format!(
            "It does not answer ({}), and no other server has figures of it.",
            node.details.join("; ")
        )),
        (Opinion::Differs, _, _) => {
            lines.push(format!("Its data differs from the other servers: {}.", node.details.join("; ")))
        }
        _ => {}
    }
    if node.posture == Posture::NoLimit {
        lines.push(
            "Its kernel cannot limit connections, so it could not stop a flood. `stead doctor` shows why."
                .into(),
        );
    }
    lines.extend(node.flood.iter().flat_map(|flood| outbound(flood, now_unix_ms)));
    lines.extend(node.attack.iter().map(|attack| inbound(attack, now_unix_ms)));
    lines.extend(node.meddled.iter().map(|what| format!("It was tampered with: {what}.")));
    lines.extend(
        node.detectors
            .iter()
            .filter(|detector| detector.level != DetectorLevel::Blind)
            .map(|detector| detector_line(detector, paint)),
    );
    lines.extend(without_input(
        &node.detectors,
        |detector| detector.lost,
        "has lost its input",
        "have lost their input",
    ));
    lines.extend(without_input(&node.detectors, |detector| !detector.lost, "has no input", "have no input"));
    lines
}

fn outbound(flood: &OutboundFlood, now_unix_ms: u64) -> Vec<String> {
    let OutboundFlood { peak, sent, escaped, .. } = flood;
    let how = if flood.proven { "proven" } else { "suspected" };
    let when = lasted(flood.began_unix_ms, flood.ended_unix_ms, now_unix_ms);
    let verb = if flood.ended_unix_ms.is_some() { "It sent" } else { "It sends" };
    let mut lines = vec![format!(
        "{verb} a SYN flood ({how}), {when}: up to {peak} per second, {sent} in total; {escaped} were not blocked."
    )];
    if !flood.targets.is_empty() {
        lines.push(format!("  to {}", flood.targets.join(", ")));
    }
    let programs = flood.programs.iter();
    lines.extend(programs.map(|program| format!("  program with an open raw or packet socket: {program}")));
    lines
}

fn inbound(attack: &InboundFlood, now_unix_ms: u64) -> String {
    let InboundFlood { peak, received, queue_full, .. } = attack;
    let when = lasted(attack.began_unix_ms, attack.ended_unix_ms, now_unix_ms);
    let verb = if attack.ended_unix_ms.is_some() { "It received" } else { "It receives" };
    format!(
        "{verb} a SYN flood, {when}: up to {peak} per second, {received} in total; {queue_full} found a full queue. The flood \
         comes from outside."
    )
}

fn lasted(began_unix_ms: u64, ended_unix_ms: Option<u64>, now_unix_ms: u64) -> String {
    match ended_unix_ms {
        Some(ended) => {
            format!("over after {}, {}", span(ended.saturating_sub(began_unix_ms)), ago(ended, now_unix_ms))
        }
        None => format!("for {}", span(now_unix_ms.saturating_sub(began_unix_ms))),
    }
}

fn detector_line(detector: &DetectorState, paint: Paint) -> String {
    let word = if detector.level == DetectorLevel::Convict { "proves" } else { "suspects" };
    let lost = if detector.lost { " (it has since lost its input)" } else { "" };
    format!("{} {}: {}{lost}", detector.code, paint.word(tone(word), word), detector.finds)
}

/// One line for the detectors without input.
fn without_input(
    detectors: &[DetectorState],
    which: impl Fn(&&DetectorState) -> bool,
    one: &str,
    several: &str,
) -> Option<String> {
    let without_input: Vec<&DetectorState> =
        detectors.iter().filter(|detector| detector.level == DetectorLevel::Blind).filter(which).collect();
    let codes: Vec<&str> = without_input.iter().map(|detector| detector.code).collect();
    let verb = if codes.len() == 1 { one } else { several };
    (!codes.is_empty()).then(|| format!("{} {verb}: `stead doctor` shows why.", codes.join(", ")))
}

/// A sparkline: one character per sample, a space for an unknown one.
pub(crate) fn bars(samples: &[Option<u32>]) -> String {
    let full = u64::from(samples.iter().flatten().copied().max().unwrap_or(0).max(FULL_MIN));
    let steps = u64::try_from(BARS.len() - 1).unwrap_or_default();
    let bar = |sample: &Option<u32>| {
        // Round up, so that only zero gets the lowest bar.
        let step = sample.map(|rate| (u64::from(rate) * steps).div_ceil(full));
        let place = step.and_then(|step| usize::try_from(step).ok());
        place.and_then(|place| BARS.get(place).copied()).unwrap_or(' ')
    };
    samples.iter().map(bar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparkline_scales_to_its_maximum_and_keeps_gaps() {
        assert_eq!(bars(&[Some(0), Some(1), None, Some(500), Some(1_000)]), "▁▂ ▅█");
        assert_eq!(bars(&[Some(0), Some(1), Some(5)]), "▁▂▅", "low rates do not fill the scale");
        assert_eq!(bars(&[Some(u32::MAX)]), "█");
        assert_eq!(bars(&[]), "");
    }
}

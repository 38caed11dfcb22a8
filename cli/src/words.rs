//! Formats times, lists and untrusted text for display.

use jiff::Timestamp;

/// A span: `40 ms`, `12 s`, `5 min`, `3 h`, `2 d`.
pub(crate) fn span(ms: u64) -> String {
    match ms {
        ms if ms < 1_000 => format!("{ms} ms"),
        ms if ms < 120_000 => format!("{} s", ms / 1_000),
        ms if ms < 7_200_000 => format!("{} min", ms / 60_000),
        ms if ms < 172_800_000 => format!("{} h", ms / 3_600_000),
        ms => format!("{} d", ms / 86_400_000),
    }
}

/// A size: `12 B`, `1.5 kB`, `230 MB`.
pub(crate) fn size(bytes: u64) -> String {
    let units = [(1_000_000_000_000, "TB"), (1_000_000_000, "GB"), (1_000_000, "MB"), (1_000, "kB")];
    match units.into_iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, name)) if bytes < 100 * unit => {
            format!("{}.{} {name}", bytes / unit, bytes % unit * 10 / unit)
        }
        Some((unit, name)) => format!("{} {name}", bytes / unit),
        None => format!("{bytes} B"),
    }
}

/// Names: `a`, `a and b`, `a, b and c`.
pub(crate) fn list<T: AsRef<str>>(names: &[T]) -> String {
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    match names.split_last() {
        Some((last, before)) if !before.is_empty() => format!("{} and {last}", before.join(", ")),
        Some((last, _)) => (*last).into(),
        None => String::new(),
    }
}

/// A time in the future counts as now, because the clocks of machines differ.
pub(crate) fn ago(unix_ms: u64, now_unix_ms: u64) -> String {
    match now_unix_ms.saturating_sub(unix_ms) {
        ms if ms < 1_000 => "just now".into(),
        ms => format!("{} ago", span(ms)),
    }
}

/// The date and time in UTC: `2027-01-15 08:00:00Z`. A time beyond the year 9999 is shown as the end of that year.
pub(crate) fn date(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX).strftime("%Y-%m-%d %H:%M:%SZ").to_string()
}

/// The date in UTC: `2027-01-15`.
pub(crate) fn day(unix_ms: u64) -> String {
    date(unix_ms).split(' ').next().unwrap_or_default().into()
}

/// The first millisecond of a day such as `2027-01-15` in UTC, from 1970 to 2999.
pub(crate) fn midnight(text: &str) -> Option<u64> {
    let time: Timestamp = format!("{text}T00:00:00Z").parse().ok()?;
    let unix_ms = u64::try_from(time.as_millisecond()).ok()?;
    // The round trip rejects the other forms of ISO 8601.
    (day(unix_ms) == text && text < "3000").then_some(unix_ms)
}

/// Makes text from another machine safe for a terminal: an attacker may choose the names of programs and
/// files.
pub(crate) fn terminal_safe(text: &str) -> String {
    text.chars().map(|c| if c.is_control() || is_invisible(c) { '\u{fffd}' } else { c }).collect()
}

/// Bidirectional controls and zero-width characters (Unicode TR 36, TR 9).
const fn is_invisible(c: char) -> bool {
    matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// This machine's wall clock, in milliseconds since 1970.
/// [`terminal_safe`] for a text of several lines.
pub(crate) fn lines_for_terminal(text: &str) -> String {
    Vec::from_iter(text.lines().map(|line| terminal_safe(&line.replace('\t', " ")))).join("\n")
}

pub(crate) fn now_unix_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (unix_s, text) in [
            (0, "1970-01-01 00:00:00Z"),
            (951_782_400, "2000-02-29 00:00:00Z"),
            (1_800_000_000, "2027-01-15 08:00:00Z"),
            (4_107_542_399, "2100-02-28 23:59:59Z"),
            (4_107_542_400, "2100-03-01 00:00:00Z"),
        ] {
            assert_eq!(date(unix_s * 1_000), text);
        }
    }

    #[test]
    fn a_day_begins_when_its_date_does() {
        assert_eq!(midnight("2027-03-01"), Some(1_803_859_200_000));
        for days in (0..376_000).step_by(13) {
            let unix_ms = days * 86_400_000;
            assert_eq!(midnight(&date(unix_ms)[..10]), Some(unix_ms));
        }
        let bad = [
            "",
            "2027",
            "2027-3-1",
            "2027-02-29",
            "2027-04-31",
            "2027-13-01",
            "1969-12-31",
            "x-y-z",
            "2027-03-01-1",
        ];
        for bad in bad {
            assert_eq!(midnight(bad), None, "{bad}");
        }
    }

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(terminal_safe("sh\x1b[2J\n[1]\u{202e} é/ü"), "sh\u{fffd}[2J\u{fffd}[1]\u{fffd} é/ü");
    }

    #[test]
    fn names_are_joined_with_commas_and_and() {
        insta::assert_snapshot!([list(&["a"]), list(&["a", "b"]), list(&["a", "b", "c"])].join("; "), @"a; a and b; a, b and c");
        assert_eq!(list::<&str>(&[]), "");
    }

    #[test]
    fn sizes_are_short() {
        assert_eq!([12, 1_590, 230_900_000, u64::MAX].map(size), ["12 B", "1.5 kB", "230 MB", "18446744 TB"]);
    }

    #[test]
    fn spans_are_short() {
        let told: Vec<String> = [40, 12_000, 300_000, 10_800_000, 200_000_000].map(span).into();
        assert_eq!(told, ["40 ms", "12 s", "5 min", "3 h", "2 d"]);
        assert_eq!(ago(5_000, 4_000), "just now");
    }
}

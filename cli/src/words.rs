//! Formats times, lists and untrusted text for display.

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

/// The date and time in UTC: `2027-01-15 08:00:00Z` (days to dates after Hinnant, "chrono-compatible
/// low-level date algorithms").
pub(crate) fn date(unix_ms: u64) -> String {
    let seconds = unix_ms / 1_000;
    let (days, second) = (seconds / 86_400, seconds % 86_400);
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted / 146_097, shifted % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    let year = era * 400 + year_of_era + u64::from(month <= 2);
    let (hour, minute, second) = (second / 3_600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}Z")
}

/// The date in UTC: `2027-01-15`.
pub(crate) fn day(unix_ms: u64) -> String {
    date(unix_ms).split(' ').next().unwrap_or_default().into()
}

/// The first millisecond of a day such as `2027-01-15` in UTC, from 1970 to 2999 (dates to days after Hinnant, as above).
pub(crate) fn midnight(day: &str) -> Option<u64> {
    let parts: Vec<u64> = day.split('-').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let [year @ 1970..=2999, month @ 1..=12, of_month @ 1..=31] = parts[..] else { return None };
    // Years begin in March: the leap day is the last one.
    let year = if month <= 2 { year - 1 } else { year };
    let (era, of_era) = (year / 400, year % 400);
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + of_month - 1;
    let days = era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year;
    let unix_ms = days.checked_sub(719_468)? * 86_400_000;
    // The round trip rejects 31 April and missing leading zeros.
    (date(unix_ms).get(..10) == Some(day)).then_some(unix_ms)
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
        assert_eq!([list(&["a"]), list(&["a", "b"]), list(&["a", "b", "c"])], ["a", "a and b", "a, b and c"]);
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

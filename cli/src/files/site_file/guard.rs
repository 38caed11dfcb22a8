//! Reads and writes `[guard]`, the limits on each server's outbound connections.

use super::toml_text::{Lines, list, quoted};
use crate::files::document::{Table, Value, ms_text};
use std::net::IpAddr;
use stead_proto::guard::{
    Allowed, DEAD_MAN_TIMER_MS_MAX, DEAD_MAN_TIMER_MS_MIN, GuardPolicy, Prefix, RATE_MAX, Rate,
};

const RATE_EXAMPLE: &str = "\"10/s\", or \"10/s burst 20\"";
const ALLOW_EXAMPLE: &str = "{ to = \"192.0.2.0/24\", port = 443, rate = \"100/s\" }";

/// The placeholder for an invalid rate. No rate is lower, so it causes no follow-up error.
const LOWEST_RATE: Rate = Rate { per_second: 1, burst: 1 };

/// Invalid values are reported and replaced by placeholders.
pub(crate) fn read(table: &Table<'_>) -> GuardPolicy {
    let mut policy = GuardPolicy::default();
    if let Some(value) = table.get("limit") {
        policy.limit = rate(&value, RATE_EXAMPLE).unwrap_or(LOWEST_RATE);
    }
    if let Some(value) = table.get("ceiling") {
        policy.ceiling = ceiling(&value);
    }
    if let Some(value) = table.get("licence") {
        policy.licence_ms =
            value.ms(DEAD_MAN_TIMER_MS_MIN..=DEAD_MAN_TIMER_MS_MAX, "3s").unwrap_or(DEAD_MAN_TIMER_MS_MAX);
    }
    // A short dead-man timer (`licence`) shortens the default renewal interval.
    policy.renew_every_ms = policy.renew_every_ms.min(policy.licence_ms / 3);
    if let Some(value) = table.get("renew")
        && let Some(ms) = value.ms(1..=DEAD_MAN_TIMER_MS_MAX / 3, "500ms")
    {
        policy.renew_every_ms = ms;
    }
    let entries = table.get("allow").and_then(|value| value.list(&format!("[{ALLOW_EXAMPLE}]")));
    policy.allowed = entries.iter().flatten().filter_map(allowed).collect();
    let friends = table.get("friends").and_then(|value| value.list("[\"203.0.113.7\", \"2001:db8::/32\"]"));
    policy.friends = friends.iter().flatten().filter_map(|value| prefix(value, "\"203.0.113.7\"")).collect();
    table.finish();
    policy
}

fn ceiling(value: &Value<'_>) -> Option<Rate> {
    if value.text()? == "none" {
        return None;
    }
    rate(value, "\"2000/s burst 2000\", or \"none\"")
}

fn allowed(value: &Value<'_>) -> Option<Allowed> {
    let table = value.table()?;
    let to = table.require("to", "\"192.0.2.0/24\"").and_then(|value| prefix(&value, "\"192.0.2.0/24\""));
    let port = table.get("port").map(|value| value.number(1..=u16::MAX));
    let rate = table.require("rate", "\"100/s\"").and_then(|value| rate(&value, "\"100/s burst 200\""));
    table.finish();
    Some(Allowed { to: to?, port: port.flatten(), rate: rate? })
}

/// Parses `10/s` or `10/s burst 20`. The burst defaults to the rate per second.
fn rate(value: &Value<'_>, write: &str) -> Option<Rate> {
    let text = value.text()?;
    let Some((per_second, burst)) = parts(text) else {
        value.complain(format!("{text:?} is not a valid rate; write for example {write}"));
        return None;
    };
    let within = |number: u64| u32::try_from(number).ok().filter(|number| (1..=RATE_MAX).contains(number));
    let rate = within(per_second).zip(within(burst));
    if rate.is_none() {
        value.complain(format!("{text:?} is out of range; write a rate and a burst from 1 to {RATE_MAX}"));
    }
    rate.map(|(per_second, burst)| Rate { per_second, burst })
}

fn parts(text: &str) -> Option<(u64, u64)> {
    let (rate, burst) = text.split_once("burst").map_or((text, None), |(rate, burst)| (rate, Some(burst)));
    let per_second = digits(rate.trim().strip_suffix("/s")?)?;
    Some((per_second, burst.map_or(Some(per_second), digits)?))
}

/// Parses an unsigned number, saturating on overflow.
fn digits(text: &str) -> Option<u64> {
    let text = text.trim();
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// Parses `192.0.2.0/24` or a single address.
fn prefix(value: &Value<'_>, write: &str) -> Option<Prefix> {
    prefix_in(value, value.text()?, write)
}

/// The same for a part of the value.
pub(crate) fn prefix_in(value: &Value<'_>, text: &str, write: &str) -> Option<Prefix> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let (Ok(address), Some(bits)) =
        (address.parse::<IpAddr>(), bits.map_or(Some(None), |b| digits(b).map(Some)))
    else {
        value.complain(format!("{text:?} is not an IP address or prefix; write for example {write}"));
        return None;
    };
    let whole = Prefix::host(address);
    let Some(bits) = bits else { return Some(whole) };
    let Some(bits) = u8::try_from(bits).ok().filter(|bits| (1..=whole.bits).contains(bits)) else {
        value.complain(format!("{text:?} is out of range; write a prefix from /1 to /{}", whole.bits));
        return None;
    };
    let prefix = Prefix::around(address, bits);
    if prefix.address != address {
        let meant = prefix.to_string();
        value.complain(format!(
            "{text:?} has host bits set; write {meant:?} for the network, or {:?} for the host",
            address.to_string()
        ));
        return None;
    }
    Some(prefix)
}

pub(crate) fn rate_text(rate: Rate) -> String {
    format!("{}/s burst {}", rate.per_second, rate.burst)
}

pub(crate) fn write(policy: &GuardPolicy) -> String {
    let mut lines = Lines::under("[guard]");
    let rate = |rate| quoted(&rate_text(rate));
    lines.set("limit", rate(policy.limit));
    lines.set("ceiling", policy.ceiling.map_or_else(|| quoted("none"), rate));
    lines.set("licence", quoted(&ms_text(policy.licence_ms)));
    lines.set("renew", quoted(&ms_text(policy.renew_every_ms)));
    let entry = |allowed: &Allowed| {
        let port = allowed.port.map(|port| format!(", port = {port}")).unwrap_or_default();
        let to = quoted(&allowed.to.to_string());
        format!("\n  {{ to = {to}{port}, rate = {} }},", rate(allowed.rate))
    };
    let entries: String = policy.allowed.iter().map(entry).collect();
    lines.set("allow", if entries.is_empty() { "[]".into() } else { format!("[{entries}\n]") });
    let friends: Vec<String> = policy.friends.iter().map(ToString::to_string).collect();
    lines.set("friends", list(&friends));
    lines.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::site_file::SiteFile;

    fn policy(lines: &str) -> GuardPolicy {
        SiteFile::parse("site.toml", &format!("[guard]\n{lines}\n")).unwrap().site.guard
    }

    fn problems(lines: &str) -> Vec<String> {
        let problems = SiteFile::parse("site.toml", &format!("[guard]\n{lines}\n")).unwrap_err();
        problems.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn omitted_keys_use_the_defaults() {
        assert_eq!(policy(""), GuardPolicy::default());
        let boundless = GuardPolicy { ceiling: None, ..GuardPolicy::default() };
        assert_eq!(policy("ceiling = \"none\""), boundless);
    }

    #[test]
    fn the_burst_defaults_to_the_rate_per_second() {
        let rate = |text: &str| policy(&format!("limit = {text:?}")).limit;
        assert_eq!(rate("20/s"), Rate { per_second: 20, burst: 20 });
        for text in ["20/s burst 50", " 20/s  burst  50 ", "20/sburst50"] {
            assert_eq!(rate(text), Rate { per_second: 20, burst: 50 }, "{text}");
        }
    }

    #[test]
    fn an_invalid_rate_causes_no_follow_up_errors() {
        for text in ["", "10", "10/m", "/s", "-1/s", "10/s burst", "1.5/s", "10/s 20", "é/s"] {
            let reported = problems(&format!("limit = {text:?}\nceiling = \"5/s\""));
            let reported = reported.join("\n").replacen(&format!("{text:?}"), "VALUE", 1);
            insta::allow_duplicates! { insta::assert_snapshot!(reported, @r#"site.toml:2: guard.limit: VALUE is not a valid rate; write for example "10/s", or "10/s burst 20""#) }
        }
        let wrong = ["0/s", "5/s burst 0", "100001/s", "99999999999999999999999/s"];
        insta::assert_snapshot!(wrong.map(|text| problems(&format!("limit = {text:?}")).join("\n")).join("\n"), @r#"
        site.toml:2: guard.limit: "0/s" is out of range; write a rate and a burst from 1 to 100000
        site.toml:2: guard.limit: "5/s burst 0" is out of range; write a rate and a burst from 1 to 100000
        site.toml:2: guard.limit: "100001/s" is out of range; write a rate and a burst from 1 to 100000
        site.toml:2: guard.limit: "99999999999999999999999/s" is out of range; write a rate and a burst from 1 to 100000
        "#);
    }

    #[test]
    fn a_short_dead_man_timer_shortens_the_default_renewal() {
        assert_eq!(
            (policy("licence = \"1s\"").renew_every_ms, policy("licence = \"9s\"").renew_every_ms),
            (333, 500)
        );
        let reported = problems("licence = \"3s\"\nrenew = \"2s\"");
        assert_eq!(reported, ["site.toml:3: guard.renew: write 1 to 1000 ms, a third of the licence"]);
    }

    #[test]
    fn prefixes_are_read_as_they_are_written() {
        let read = |text: &str| policy(&format!("friends = [{text:?}]")).friends[0].to_string();
        for text in ["203.0.113.7", "192.0.2.0/24", "128.0.0.0/1", "2001:db8::/32", "2001:db8::7", "8000::/1"]
        {
            assert_eq!(read(text), text);
        }
        assert_eq!((&*read("192.0.2.1/32"), &*read("2001:db8::1/128")), ("192.0.2.1", "2001:db8::1"));
        let wrong = [
            "192.0.2.1/24",
            "2001:db8::1/32",
            "192.0.2.0/33",
            "0.0.0.0/0",
            "::/129",
            "192.0.2.0/",
            "example.org",
        ];
        insta::assert_snapshot!(wrong.map(|text| problems(&format!("friends = [{text:?}]")).join("\n")).join("\n"), @r#"
        site.toml:2: guard.friends[0]: "192.0.2.1/24" has host bits set; write "192.0.2.0/24" for the network, or "192.0.2.1" for the host
        site.toml:2: guard.friends[0]: "2001:db8::1/32" has host bits set; write "2001:db8::/32" for the network, or "2001:db8::1" for the host
        site.toml:2: guard.friends[0]: "192.0.2.0/33" is out of range; write a prefix from /1 to /32
        site.toml:2: guard.friends[0]: "0.0.0.0/0" is out of range; write a prefix from /1 to /32
        site.toml:2: guard.friends[0]: "::/129" is out of range; write a prefix from /1 to /128
        site.toml:2: guard.friends[0]: "192.0.2.0/" is not an IP address or prefix; write for example "203.0.113.7"
        site.toml:2: guard.friends[0]: "example.org" is not an IP address or prefix; write for example "203.0.113.7"
        "#);
    }

    #[test]
    fn an_allow_list_may_be_written_as_tables_of_its_own() {
        let lines = "[[guard.allow]]\nto = \"192.0.2.0/24\"\nrate = \"100/s\"\n";
        assert_eq!(policy(lines).allowed.len(), 1);
        let many = "friends = [".to_string() + &"\"192.0.2.1\", ".repeat(129) + "]";
        assert_eq!(problems(&many), ["site.toml:2: guard.friends: 129 entries; at most 128"]);
    }
}

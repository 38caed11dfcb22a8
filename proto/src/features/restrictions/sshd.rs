//! The settings with which a standby's sshd is as strict as that of the first server.
//!
//! Settings files cannot be compared, or copied: the first value wins, `Match` blocks override, and the standby may be the stricter one. So each
//! server asks its sshd what is in effect for each user and class of addresses. [`drop_in`] then writes a `Match` block wherever the first server is stricter.

use super::sources::{Range, Sources, classes};
use super::{Credential, Operator, Origin, is_plain_name};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::fmt::Write as _;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// No block of the drop-in matches a client of this name, so asking about it shows the server's own settings. No address resolves to it.
pub const OWN_SETTINGS_HOST: &str = "own-settings.invalid";
pub const HEADING: &str =
    "# By stead: what the site's first server refuses is refused here too. See docs/hardening.md.\n";
/// A user who is refused has this setting, with the value `*`.
const DENY: &str = "denyusers";
const KEY_FILES: &str = "authorizedkeysfile";
const VALUE_BYTES_MAX: usize = 1_024;

/// The values of each setting, the strictest first.
const ORDERED: [(&str, &[&str]); 17] = [
    ("allowagentforwarding", NO_YES),
    ("allowstreamlocalforwarding", &["no", "local", "yes"]),
    ("allowtcpforwarding", &["no", "local", "yes"]),
    ("disableforwarding", &["yes", "no"]),
    ("gatewayports", &["no", "clientspecified", "yes"]),
    ("gssapiauthentication", NO_YES),
    ("hostbasedauthentication", NO_YES),
    ("kbdinteractiveauthentication", NO_YES),
    ("kerberosauthentication", NO_YES),
    ("passwordauthentication", NO_YES),
    ("permitemptypasswords", NO_YES),
    ("permitrootlogin", &["no", "forced-commands-only", "prohibit-password", "yes"]),
    ("permittty", NO_YES),
    ("permittunnel", &["no", "yes"]),
    ("permituserrc", NO_YES),
    ("pubkeyauthentication", NO_YES),
    ("x11forwarding", NO_YES),
];
const NO_YES: &[&str] = &["no", "yes"];
/// Settings with free values, each with the one that restricts nothing.
const FREE: [(&str, &str); 7] = [
    ("authenticationmethods", "any"),
    ("chrootdirectory", "none"),
    (DENY, "none"),
    ("forcecommand", "none"),
    ("permitlisten", "any"),
    ("permitopen", "any"),
    ("pubkeyauthoptions", "none"),
];
/// A list, of which only the common part stays.
const ALGORITHMS: &str = "pubkeyacceptedalgorithms";
/// Each could end the operator's login, or make it useless for stead's commands.
const LOCKING: [&str; 7] = [
    "authenticationmethods",
    "chrootdirectory",
    DENY,
    "forcecommand",
    "pubkeyauthentication",
    "pubkeyauthoptions",
    ALGORITHMS,
];

/// By keyword, in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Settings(BTreeMap<String, String>);

/// The settings of one user, for each class of addresses.
pub type ByAddress = Vec<(Range, Settings)>;

/// What is in effect on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Logins {
    pub origin: Origin,
    pub ports: BTreeSet<u16>,
    /// Those whose settings are not those of `others`.
    pub users: BTreeMap<String, ByAddress>,
    pub others: ByAddress,
    /// What decides on a login apart from these settings, such as a module of PAM or a line of hosts.deny. stead cannot copy it.
    pub checks: BTreeSet<String>,
}

/// Somebody who tries to log in.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    pub user: &'a str,
    pub groups: &'a BTreeSet<String>,
    pub address: IpAddr,
}

impl Settings {
    /// Reads what `sshd -T` has printed for `client`.
    #[must_use]
    pub fn parse(printed: &str, client: Client<'_>) -> Self {
        let mut settings = BTreeMap::new();
        for (keyword, value) in printed.lines().filter_map(|line| line.split_once(' ')) {
            let is_known = ORDERED.iter().any(|(known, _)| *known == keyword)
                || FREE.iter().any(|(known, _)| *known == keyword)
                || [ALGORITHMS, KEY_FILES].contains(&keyword);
            if is_known && keyword != DENY {
                settings.insert(keyword.into(), value.replace("without-password", "prohibit-password"));
            }
        }
        if !is_allowed(printed, client) {
            settings.insert(DENY.into(), "*".into());
        }
        Self(settings)
    }

    /// The patterns of `AuthorizedKeysFile`.
    pub fn key_files(&self) -> impl Iterator<Item = &str> {
        self.get(KEY_FILES).unwrap_or_default().split(' ').filter(|file| !["", "none"].contains(file))
    }

    fn get(&self, keyword: &str) -> Option<&str> {
        self.0.get(keyword).map(String::as_str)
    }

    fn set(&mut self, keyword: &str, value: &str) {
        self.0.insert(keyword.into(), value.into());
    }

    /// What has to be set on a server with the settings `own`, so that it allows nothing that these refuse.
    fn stricter_than(&self, own: &Self) -> Self {
        let mut stricter = Self::default();
        for (keyword, values) in ORDERED {
            let (Some(wanted), Some(own)) = (self.get(keyword), own.get(keyword)) else { continue };
            let rank = |value| values.iter().position(|known| *known == value);
            // A value that is in no order, such as `remote`, has only the strictest one in common with another.
            let common = match (rank(wanted), rank(own)) {
                _ if wanted == own => continue,
                (Some(wanted), Some(own)) if wanted >= own => continue,
                (Some(rank), None) if rank + 1 == values.len() => continue,
                (None, Some(0)) => continue,
                (Some(rank), Some(_)) => rank,
                (None, _) | (_, None) => 0,
            };
            stricter.set(keyword, values.get(common).unwrap_or(&"no"));
        }
        for (keyword, open) in FREE {
            let wanted = self.get(keyword).unwrap_or(open);
            let own = own.get(keyword).unwrap_or(open);
            if wanted == open || wanted == own {
                continue;
            }
            if own == open && is_safe(keyword, wanted) {
                stricter.set(keyword, wanted);
            } else {
                stricter.set(DENY, "*");
            }
        }
        if let (Some(wanted), Some(own)) = (self.get(ALGORITHMS), own.get(ALGORITHMS)) {
            let common =
                Vec::from_iter(own.split(',').filter(|name| wanted.split(',').any(|known| known == *name)));
            if common.is_empty() {
                stricter.set("pubkeyauthentication", "no");
            } else if common.join(",") != own {
                stricter.set(ALGORITHMS, &common.join(","));
            }
        }
        if own.get(DENY).is_some() {
            return Self::default();
        }
        stricter
    }

    /// Takes out what would end the operator's login.
    fn spare(&mut self, operator: &Operator) {
        self.0.retain(|keyword, _| !LOCKING.contains(&keyword.as_str()) && keyword != "permittty");
        if operator.credential == Credential::Password {
            for keyword in ["passwordauthentication", "kbdinteractiveauthentication", "permitrootlogin"] {
                self.0.remove(keyword);
            }
        } else if self.get("permitrootlogin").is_some() {
            self.set("permitrootlogin", "prohibit-password");
        }
    }

    fn locks_out(&self, operator: &Operator) -> bool {
        let mut spared = self.clone();
        spared.spare(operator);
        spared != *self
    }
}

impl Logins {
    /// `None` is any user who has no settings of his own.
    #[must_use]
    pub fn settings(&self, user: Option<&str>, address: IpAddr) -> Option<&Settings> {
        let by_address = user.and_then(|user| self.users.get(user)).unwrap_or(&self.others);
        by_address.iter().find(|(range, _)| range.contains(address)).map(|(_, settings)| settings)
    }

    /// The first server's checks that a server with these logins lacks.
    pub fn lacking_checks<'a>(&'a self, first: &'a Self) -> impl Iterator<Item = &'a String> {
        first.checks.difference(&self.checks)
    }

    fn ranges(&self) -> impl Iterator<Item = Range> {
        self.users.values().chain([&self.others]).flatten().map(|(range, _)| *range)
    }
}

/// The `Match` blocks that make a server with the logins `own` as strict as `first`. Empty if it is already.
///
/// The operator is spared at his known addresses. If the first server would refuse him at all of them, it does not know his account, and he is spared everywhere.
#[must_use]
pub fn drop_in(first: &Logins, own: &Logins, operator: &Operator) -> String {
    let lacks_check = own.lacking_checks(first).next().is_some();
    let needed = |user: Option<&str>, address: IpAddr| {
        let mut stricter = match (first.settings(user, address), own.settings(user, address)) {
            (Some(wanted), Some(own)) => wanted.stricter_than(own),
            (None, _) | (_, None) => return Settings::default(),
        };
        if lacks_check && own.settings(user, address).is_some_and(|own| own.get(DENY).is_none()) {
            stricter.set(DENY, "*");
        }
        if user != Some("root") {
            stricter.0.remove("permitrootlogin");
        }
        stricter
    };
    let is_unknown =
        operator.addresses.iter().all(|address| needed(Some(&operator.user), *address).locks_out(operator));
    let of_operator = operator.addresses.iter().copied().map(Range::host);
    let classes = classes(first.ranges().chain(own.ranges()).chain(of_operator));

    let mut named = BTreeSet::from(["root", operator.user.as_str()]);
    named.extend(first.users.keys().chain(own.users.keys()).map(String::as_str));
    named.retain(|user| is_plain_name(user));
    let mut text = String::new();
    for user in named.iter().copied().map(Some).chain([None]) {
        let mut by_settings: BTreeMap<Settings, Vec<Range>> = BTreeMap::new();
        for class in &classes {
            let mut settings = needed(user, class.first);
            if user == Some(&operator.user) && (is_unknown || operator.addresses.contains(&class.first)) {
                settings.spare(operator);
                // What is left of it would be no stricter than this server's own value.
                if own.settings(user, class.first).and_then(|own| own.get("permitrootlogin")) != Some("yes") {
                    settings.0.remove("permitrootlogin");
                }
            }
            by_settings.entry(settings).or_default().push(*class);
        }
        let users = user
            .map_or_else(|| format!("*,!{}", Vec::from_iter(named.iter().copied()).join(",!")), String::from);
        for (settings, ranges) in by_settings {
            write_block(&mut text, &users, &ranges.into(), &settings);
        }
    }
    text
}

/// Whether the operator's account takes a password, although the first server would refuse one.
#[must_use]
pub fn keeps_password(first: &Logins, operator: &Operator) -> bool {
    let refuses_password = |address: &IpAddr| {
        first.settings(Some(&operator.user), *address).is_some_and(|settings| {
            let is_root_limited = operator.user == "root" && settings.get("permitrootlogin") != Some("yes");
            is_root_limited || settings.get("passwordauthentication") == Some("no")
        })
    };
    operator.credential == Credential::Password && first.ranges().any(|range| refuses_password(&range.first))
}

fn write_block(text: &mut String, users: &str, from: &Sources, settings: &Settings) {
    if settings.0.is_empty() {
        return;
    }
    let _ = write!(text, "Match User {users} Host *,!{OWN_SETTINGS_HOST}");
    if !from.is_everybody() {
        let prefixes =
            from.ranges().iter().flat_map(|range| range.prefixes()).map(|prefix| prefix.to_string());
        let _ = write!(text, " Address {}", Vec::from_iter(prefixes).join(","));
    }
    text.push('\n');
    for (keyword, value) in &settings.0 {
        let _ = writeln!(text, "    {keyword} {value}");
    }
}

/// Whether a peer's value may be written. A command of its choice would run here at the next login, so that user is refused instead.
fn is_safe(keyword: &str, value: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || " -_.,:/%*[]".contains(c);
    let runs_nothing = keyword != "forcecommand" || value.split(' ').next() == Some("internal-sftp");
    (1..=VALUE_BYTES_MAX).contains(&value.trim().len()) && value.chars().all(is_plain) && runs_nothing
}

/// sshd prints these lists without applying them. The order is that of sshd_config(5).
fn is_allowed(printed: &str, client: Client<'_>) -> bool {
    let list = |keyword: &str| {
        let values = printed.lines().filter_map(|line| line.strip_prefix(keyword)?.strip_prefix(' '));
        Vec::from_iter(values.flat_map(str::split_ascii_whitespace))
    };
    let is_user = |pattern: &&str| match pattern.rsplit_once('@') {
        Some((user, hosts)) => matches(user, client.user) && is_among(hosts, client.address),
        None => matches(pattern, client.user),
    };
    let is_group = |pattern: &&str| client.groups.iter().any(|group| matches(pattern, group));
    let (users, groups) = (list("allowusers"), list("allowgroups"));
    !list(DENY).iter().any(is_user)
        && (users.is_empty() || users.iter().any(is_user))
        && !list("denygroups").iter().any(is_group)
        && (groups.is_empty() || groups.iter().any(is_group))
        && list("refuseconnection") != ["yes"]
}

/// A host name matches no address, so such a list admits nobody.
fn is_among(hosts: &str, address: IpAddr) -> bool {
    let has = |pattern: &str| Range::parse(pattern).map_or(pattern == "*", |range| range.contains(address));
    let is_excluded = hosts.split(',').filter_map(|pattern| pattern.strip_prefix('!')).any(has);
    !is_excluded && hosts.split(',').any(has)
}

/// With `*` and `?`.
fn matches(pattern: &str, text: &str) -> bool {
    let mut rest = text.chars();
    let mut letters = pattern.chars();
    match letters.next() {
        None => text.is_empty(),
        Some('*') => {
            matches(letters.as_str(), text) || (rest.next().is_some() && matches(pattern, rest.as_str()))
        }
        Some(letter) => {
            rest.next().is_some_and(|own| letter == '?' || letter == own)
                && matches(letters.as_str(), rest.as_str())
        }
    }
}

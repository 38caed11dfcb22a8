//! Whether this server may take a change without a signature. Its own cron jobs and units count too: the operator may have made root
//! run the application's code since he has written `follow`.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use stead_proto::features::release::listing::{Listing, Unit};
use stead_proto::features::release::scope::Scope;
use stead_proto::features::release::signature;
use stead_proto::features::release::spec::Follow;
use stead_proto::roster::bounded_text;

use crate::host::{Root, scheduled};

/// Words for the first thing that needs a signature.
pub(super) fn objection(
    scope: &Scope,
    follow: &Follow,
    signed: &Listing,
    wanted: &Listing,
) -> Option<String> {
    let follows = |path: &Path| {
        let real = fs::canonicalize(path).unwrap_or_else(|_| path.into());
        !follow.excepts(path.as_os_str().as_bytes())
            && [path, &real].iter().any(|it| follow.has(it.as_os_str().as_bytes()))
    };
    let of_cron = || {
        let path = scheduled::foreign_code_of_root(&Root::of_this_server(), follows)?;
        Some(format!("{}, which cron runs as root,", path.display()))
    };
    let of_unit = |(name, unit): (&String, &Unit)| {
        let text = fs::read_to_string(format!("/etc/systemd/system/{name}")).ok()?;
        let is_root =
            unit.user.as_deref().is_none_or(|user| user == "root") && !text.contains("DynamicUser=");
        let path = paths_run_by_root(&text, is_root).find(|path| follows(path.as_ref()))?;
        Some(format!("{path}, which {name} runs as root,"))
    };
    let of_root = || of_cron().or_else(|| signed.units.iter().find_map(of_unit)).as_deref().map(bounded_text);
    signature::needed_for(scope, follow, signed, wanted).or_else(of_root)
}

/// Those that the commands of a unit name. `is_root` tells that it has no other user.
fn paths_run_by_root(unit: &str, is_root: bool) -> impl Iterator<Item = &str> {
    let settings = unit.lines().filter_map(|line| line.trim().split_once('='));
    let values = settings.filter(move |(key, value)| {
        let keeps_rights = value.trim_start().trim_start_matches(['-', '@', ':']).starts_with(['+', '!']);
        (key.starts_with("Exec") && (is_root || keeps_rights))
            || (is_root && key.trim() == "WorkingDirectory")
    });
    let words = values.flat_map(|(_, value)| value.split([' ', '\'', '"', ';']));
    words.map(|word| word.trim_start_matches(['-', '@', ':', '+', '!'])).filter(|word| word.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_with_a_plus_runs_as_root_in_any_unit() {
        let unit = "[Service]\nWorkingDirectory=/srv/a\nExecStartPre=-+/bin/sh -c 'cd /srv/b; make'\n  ExecStart=/srv/c --fast\nPIDFile=/run/d";
        assert_eq!(Vec::from_iter(paths_run_by_root(unit, false)), ["/bin/sh", "/srv/b"]);
        assert_eq!(Vec::from_iter(paths_run_by_root(unit, true)), ["/srv/a", "/bin/sh", "/srv/b", "/srv/c"]);
    }
}

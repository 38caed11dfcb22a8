//! Finds the set that a restore takes.

use super::{failed, refused};
use crate::exit::Failure;
use crate::site_file::SiteFile;
use crate::words::{date, terminal_safe};
use serde::{Deserialize, Serialize};
use stead_deploy::servers::export::Description;
use stead_deploy::servers::restore::Restore;
use stead_proto::features::backup::offsite::{FORMAT, Set, SetPart};
use stead_proto::id::Name;
use stead_proto::site::Site;

/// One backup of the whole site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Listed {
    pub(super) id: String,
    /// When it was complete. Its data is a little older.
    pub(super) unix_ms: u64,
    /// Before compression.
    pub(super) bytes: u64,
}

pub(super) struct Chosen {
    pub(super) set: Set,
    pub(super) description: Description,
    pub(super) site: Site,
    /// Whether the site is the operator's text. Otherwise it is the word of the old holder.
    pub(super) is_signed: bool,
    unix_ms: u64,
}

/// The oldest first.
pub(super) async fn list(place: &Restore<'_>) -> Result<Vec<Listed>, Failure> {
    let unread = |error| {
        Failure::Failed(format!("{error}\nCheck the place, its key and its password. Nothing was restored."))
    };
    parse(&place.sets().await.map_err(unread)?)
        .ok_or_else(|| Failure::Failed("cannot read the list of restic".into()))
}

fn parse(json: &str) -> Option<Vec<Listed>> {
    #[derive(Deserialize)]
    struct Snapshot {
        short_id: String,
        time: String,
        tags: Vec<String>,
    }
    let listed = |snapshot: Snapshot| {
        let unix_ms = snapshot.time.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()?;
        let bytes = snapshot.tags.iter().find_map(|tag| tag.strip_prefix("bytes=")?.parse().ok())?;
        Some(Listed { id: terminal_safe(&snapshot.short_id), unix_ms, bytes })
    };
    let snapshots: Option<Vec<Snapshot>> = serde_json::from_str(json).ok()?;
    let mut all = Vec::from_iter(snapshots.into_iter().flatten().filter_map(listed));
    all.sort_by_key(|set| set.unix_ms);
    Some(all)
}

/// The list shows whole seconds, and each of its times must find its own set.
fn last_until(all: &[Listed], at: Option<u64>) -> Result<&Listed, Failure> {
    let found = all.iter().rfind(|set| at.is_none_or(|at| set.unix_ms / 1_000 <= at / 1_000));
    found.ok_or_else(|| match all.first() {
        Some(first) => refused(&format!("the oldest backup there is of {}", date(first.unix_ms))),
        None => {
            refused("that place has no backup of a whole site. `to` under [offsite] names the one that has")
        }
    })
}

impl Chosen {
    pub(super) async fn read(place: &Restore<'_>, all: &[Listed], at: Option<u64>) -> Result<Self, Failure> {
        let listed = last_until(all, at)?;
        Self::parse(&place.set(&listed.id).await.map_err(failed)?, listed.unix_ms)
    }

    fn parse(json: &str, unix_ms: u64) -> Result<Self, Failure> {
        let unread = || {
            refused(
                "this release cannot read that backup. Use the newest stead, or an earlier time with --at",
            )
        };
        let set =
            serde_json::from_str::<Set>(json).ok().filter(|set| set.format <= FORMAT).ok_or_else(unread)?;
        let description: Description = serde_json::from_str(&set.description).map_err(|_| unread())?;
        let is_signed = !set.site.is_empty();
        let text = if is_signed { &set.site } else { &description.site };
        let site = SiteFile::parse("the backup's site.toml", text).map_err(Failure::Problems)?.site;
        Ok(Self { set, description, site, is_signed, unix_ms })
    }

    /// That of a database or of shared files.
    pub(super) fn dump_of(&self, data: &Name) -> Option<&SetPart> {
        let mut backups = self.site.backups.iter().filter(|(_, spec)| spec.of == *data);
        backups.find_map(|(name, _)| self.set.dumps.get(name))
    }

    /// The time of its oldest dump.
    pub(super) fn data_unix_ms(&self) -> u64 {
        self.set.dumps.values().map(|part| part.snapshot.unix_ms).min().unwrap_or(self.unix_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sample is from a test machine, and is never edited.
    #[test]
    fn a_set_of_an_earlier_release_is_read_whole() {
        let chosen = Chosen::parse(include_str!("set-of-0.23.0.json"), 0).unwrap();
        let files = ["postgresql", "uploads"]
            .map(|name| chosen.dump_of(&name.parse().unwrap()).unwrap().file.clone());
        assert_eq!(files, ["dump.sql", "dump.tar"]);
        assert!(chosen.is_signed && chosen.set.tokens.contains_key("/etc/stead/dns.token"));
        assert_eq!((&*chosen.description.system, chosen.description.enabled_units.len()), ("debian 13", 3));
    }

    #[test]
    fn missing_data_and_a_failed_unit_need_a_repair() {
        use super::super::output::repairs;
        let mut chosen = Chosen::parse(include_str!("set-of-0.23.0.json"), 0).unwrap();
        assert_eq!(repairs(&chosen, &[]), [""; 0]);
        assert_eq!(
            repairs(&chosen, &["worker.service".into()]),
            ["Repair worker.service, which did not work."]
        );
        chosen.set.dumps.pop_last();
        assert!(repairs(&chosen, &[])[0].starts_with("The data of uploads is NOT restored."));
    }

    #[test]
    fn a_time_takes_no_set_from_after_it() {
        let json = r#"[{"short_id": "late", "time": "1970-01-01T03:00:00.5+01:00", "tags": ["set", "bytes=2"]},
                       {"short_id": "early", "time": "1970-01-01T01:00:00Z", "tags": ["set", "bytes=1"]}]"#;
        let all = parse(json).unwrap();
        let taken = |at| last_until(&all, at).map(|set| set.id.as_str()).ok();
        let times = [None, Some(7_200_000), Some(7_199_999), Some(3_599_999)];
        assert_eq!(times.map(taken), [Some("late"), Some("late"), Some("early"), None]);
        assert_eq!(parse("null"), Some(Vec::new()));
    }
}

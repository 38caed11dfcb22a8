//! Reads the English sentences that a mesh stores as data.
//!
//! **Invariant.** The words here never change: older releases have stored them, and read what this one stores. No other code decides by a
//! sentence.

use std::ops::RangeInclusive;

/// The words by which the result of a drill is judged. The rest of its sentence is free.
pub(crate) mod drill {
    pub(crate) const HAS_RETURNED: &str = ", and back in ";
    pub(crate) const DATABASE_STAYED: &str = "did not follow";
    pub(crate) const WRONG_PAGE: &str = "a page was wrong";
    pub(crate) const TOO_SLOW: &str = "that is longer than --within allows";
    pub(crate) const CUT_SHORT: &str = "a holder has not finished its handover";
    pub(crate) const JOB_FAILED: &str = "a job has failed";

    /// Whether the endpoint and its databases moved both ways in time, and the pages and jobs worked.
    pub(crate) fn has_worked(result: &str) -> bool {
        let has_failed = [DATABASE_STAYED, WRONG_PAGE, TOO_SLOW, CUT_SHORT, JOB_FAILED]
            .iter()
            .any(|words| result.contains(words));
        result.contains(HAS_RETURNED) && !has_failed
    }
}

/// The comments that begin the versions of a site on the way to the operator's file.
pub(crate) mod setup {
    use stead_proto::state::State;

    pub(crate) const INTERIM_SITE: &str =
        "# An interim version of `stead deploy`. It lacks a part of your site file, such as the firewall.\n";
    /// The second line of one such version. While that is the newest, a drained server is the deployment's doing.
    pub(crate) const CHOOSING_HOLDERS: &str =
        "# The servers that did not serve the site are drained until it has its first holder.\n";
    pub(crate) const PROTECT_SITE: &str =
        "# An interim version of `stead protect`. Run that command again to go on.\n";

    /// The first line of the operator's file, if `stead protect` has written that.
    pub(crate) const PROTECTED_SITE: &str = "# Written by `stead protect`. After a change, run `stead apply` with this file. See docs/site-toml.md.\n";

    /// Whether the first deployment has not yet applied the whole site file.
    pub(crate) fn is_interim(state: &State) -> bool {
        newest_text(state).starts_with(INTERIM_SITE)
    }

    pub(crate) fn is_choosing_holders(state: &State) -> bool {
        newest_text(state).contains(CHOOSING_HOLDERS)
    }

    pub(crate) fn is_being_protected(state: &State) -> bool {
        newest_text(state).starts_with(PROTECT_SITE)
    }

    fn newest_text(state: &State) -> &str {
        state.site_history.last().map_or("", |newest| &newest.text)
    }
}

/// The range that the text of a [`stead_proto::site::SettingError`] demands.
pub(crate) fn demanded_range(text: &str) -> Option<RangeInclusive<u32>> {
    let (least, most) = text.strip_prefix("a number from ")?.split_once(" to ")?;
    Some(least.parse().ok()?..=most.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As releases up to 0.19.0 have stored them. Never edit one.
    const DRILLS: [(bool, &str); 9] = [
        (
            true,
            "www moved from a to b in 41 ms, and back in 38 ms; visitors from this machine waited at most 52 ms.",
        ),
        (
            true,
            "www moved from web1 to web2 in 38388 ms, and back in 31723 ms, until new visitors reached the server; database db \
             followed both times; visitors from this machine waited at most 38388 ms, or 38388 ms if their resolver kept the old address.",
        ),
        (
            false,
            "the drill was interrupted; www returned to a within 40 ms; this machine cannot reach its address.",
        ),
        (false, "b did not take www over in time; a serves it again; this machine cannot reach its address."),
        (
            false,
            "www did not return to a: run `stead move www --to a`; this machine cannot reach its address.",
        ),
        (
            false,
            "www moved from a to b in 41 ms, and back in 38 ms; database db did not follow: see `stead status`; this machine cannot \
             reach its address.",
        ),
        (
            false,
            "www moved from a to b in 41 ms, and back in 38 ms; a page was wrong on b: status 502; this machine cannot reach its address.",
        ),
        (
            false,
            "www moved from a to b in 4100 ms, and back in 38 ms; that is longer than --within allows; visitors from this machine waited \
             at most 4100 ms.",
        ),
        (
            false,
            "b did not take www over in time; a serves it again; the move was called off: b cannot store notes; this machine cannot \
             reach its address.",
        ),
    ];

    #[test]
    fn the_drills_of_older_releases_are_judged_as_they_were() {
        for (has_worked, result) in DRILLS {
            assert_eq!(drill::has_worked(result), has_worked, "{result}");
        }
    }

    #[test]
    fn only_a_whole_range_is_read() {
        assert_eq!(demanded_range("a number from 20 to 60000"), Some(20..=60_000));
        assert_eq!(demanded_range("a number from 20"), None);
    }
}

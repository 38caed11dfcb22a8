//! Applies `waive` under `[away]` to the findings that can be waived.
//!
//! A waived finding is still shown, as not checked. Only a directory is not: the agents do not search it any more.

use crate::json::{Finding, Severity};
use crate::site_file::toml_text::quoted;
use stead_proto::site::Site;

pub(super) fn apply(site: &Site, mut finding: Finding) -> Finding {
    let Some(label) = finding.waiver.clone() else { return finding };
    let entry = quoted(&label);
    if site.does_without(&label) {
        finding.severity = Severity::Unchecked;
        finding.text.push_str(" You have waived that.");
        return finding.remedy(format!("For it to count again, take {entry} out of site.toml."));
    }
    if !finding.severity.fails_away() {
        return finding;
    }
    let repair = finding.remedy.take().unwrap_or_default();
    let remedy = format!("{repair} If you accept this, add {entry} to `waive` under [away] in site.toml.");
    finding.remedy(remedy.trim_start())
}

//! Golden bytes: one sample of each variant of each type that is sent or stored, compared with the committed
//! bytes. A difference breaks compatibility with older nodes, stores and signatures.
//!
//! **Invariant.** No serialised type and no variant is left out: a variant without a sample does not compile
//! (`sample::every`), a type without one fails a test that reads the sources.
//!
//! Deliberately absent: consensus frames and the files of `node`, which that crate tests.
#![allow(missing_docs, clippy::as_conversions, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod accounting;
mod aliases;
mod backups;
mod canonical;
mod certificates;
mod codes;
mod commands;
mod complete;
mod databases;
mod election;
mod files;
mod forward;
mod frames;
mod generate;
mod hostile;
mod hosts;
mod identity;
mod jobs;
mod largest;
mod lengths;
mod messages;
mod moves;
mod notify;
mod pages;
mod parts;
mod placement;
mod release;
mod releases;
mod reports;
mod sample;
mod sites;
mod traffic;
mod tribunal;
mod unattended;
mod upkeep;
mod views;

use sample::{Sample, Samples};
use stead_proto::codec::VERSION;

pub(crate) fn samples() -> Vec<Sample> {
    all().all
}

pub(crate) fn all() -> Samples {
    let mut samples = Samples::default();
    parts::add(&mut samples);
    sites::add(&mut samples);
    reports::add(&mut samples);
    traffic::add(&mut samples);
    forward::add(&mut samples);
    messages::add(&mut samples);
    commands::add(&mut samples);
    codes::add(&mut samples);
    notify::add(&mut samples);
    views::add(&mut samples);
    tribunal::add(&mut samples);
    election::add(&mut samples);
    certificates::add(&mut samples);
    databases::add(&mut samples);
    backups::add(&mut samples);
    files::add(&mut samples);
    hosts::add(&mut samples);
    upkeep::add(&mut samples);
    pages::add(&mut samples);
    aliases::add(&mut samples);
    jobs::add(&mut samples);
    release::add(&mut samples);
    hostile::add(&mut samples);
    lengths::add(&mut samples);
    moves::add(&mut samples);
    placement::add(&mut samples);
    accounting::add(&mut samples);
    unattended::add(&mut samples);
    samples
}

/// The lines of all samples that are written in `version`.
fn lines_of(version: u8) -> String {
    let of_version = |sample: &&Sample| sample.frame[0] == version;
    samples().iter().filter(of_version).map(|sample| sample.line() + "\n").collect()
}

/// Published releases read only this format, so the expected file must never be edited or regenerated.
#[test]
fn the_first_format_stays_what_it_is() {
    let now = lines_of(1);
    let changed: Vec<&str> =
        include_str!("format-1.txt").lines().filter(|line| !now.contains(line)).collect();
    assert!(
        changed.is_empty(),
        "older releases cannot read this any more. Put the new field or variant last, and date it in \
         codec::versions::ADDED:\n{}",
        changed.join("\n")
    );
}

#[test]
fn later_formats_stay_what_they_are() {
    for version in 2..=VERSION {
        insta::assert_snapshot!(format!("format_{version}"), lines_of(version));
    }
}

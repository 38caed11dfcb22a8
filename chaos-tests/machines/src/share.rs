//! Splits the scenarios into shares, so that no part of `.ci/release` takes long, and a new scenario needs no entry there.

use anyhow::{Context as _, ensure};
use std::str::FromStr;

/// One of `count` shares, from 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share {
    number: usize,
    count: usize,
}

impl Share {
    /// Neighbours in the list cost about the same, so they go to different shares.
    pub(crate) fn of<T>(self, all: Vec<T>) -> Vec<T> {
        all.into_iter().skip(self.number - 1).step_by(self.count).collect()
    }
}

impl FromStr for Share {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (number, count) = text.split_once('/').context("write it like 2/6")?;
        let share = Self { number: number.parse()?, count: count.parse()? };
        ensure!((1..=share.count).contains(&share.number), "the first number must be from 1 to the second");
        Ok(share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_scenario_is_in_exactly_one_share() {
        let share = |text: &str| text.parse::<Share>().map(|share| share.of(vec![1, 2, 3, 4, 5])).ok();
        assert_eq!(["1/3", "2/3", "3/3"].map(share), [Some(vec![1, 4]), Some(vec![2, 5]), Some(vec![3])]);
        assert_eq!(["0/3", "4/3", "1/0", "3"].map(share), [None, None, None, None]);
    }
}

//! A guide of the manual, whose commands a scenario types word for word.

use crate::laptop::Laptop;
use anyhow::{Context as _, ensure};
use std::collections::VecDeque;
use std::fs;

/// The blocks of shell commands in one section of a page, as far as they have not been typed yet.
#[derive(Debug)]
pub(crate) struct Guide {
    blocks: VecDeque<String>,
}

impl Guide {
    /// `page` is a path in the repository.
    pub(crate) fn open(page: &str, heading: &str) -> anyhow::Result<Self> {
        let text = fs::read_to_string(stead_run::repository().join(page))?;
        let section = text.split("\n## ").find(|section| section.lines().next() == Some(heading));
        let section = section.with_context(|| format!("{page} has no section \"{heading}\""))?;
        Ok(Self { blocks: stead_tidy::blocks(section, "sh").into_iter().map(String::from).collect() })
    }

    /// Takes the lines of the next block.
    pub(crate) fn next_block(&mut self) -> anyhow::Result<Vec<String>> {
        let block = self.blocks.pop_front().context("the guide has fewer blocks than the scenario types")?;
        Ok(block.trim().lines().map(|line| line.trim().into()).collect())
    }

    /// Types the next block. Each of its lines must succeed.
    pub(crate) fn type_next_block(&mut self, laptop: &Laptop) -> anyhow::Result<()> {
        self.next_block()?.iter().try_for_each(|line| laptop.enter(line).map(drop))
    }

    /// Fails if the scenario has left a block out.
    pub(crate) fn close(self) -> anyhow::Result<()> {
        ensure!(self.blocks.is_empty(), "these commands of the guide were not typed: {:?}", self.blocks);
        Ok(())
    }
}

/// The lines of a section that has one block.
pub(crate) fn only_block(page: &str, heading: &str) -> anyhow::Result<Vec<String>> {
    let mut guide = Guide::open(page, heading)?;
    let lines = guide.next_block()?;
    guide.close()?;
    Ok(lines)
}

//! Manages the SYN limit's nft table: creates or adopts it, renews the dead-man timer, throttles, and repairs
//! it.
//!
//! **Invariant.** Only [`SynLimit::close`] removes the limit. After a drop or a crash the table stays and the
//! timer expires. Other tables are never touched. One agent at a time manages an uplink's limit, since two
//! would undo each other's changes as tampering. A second agent reports that it is waiting, and takes over
//! when the first stops.

use super::rules::{self, COUNTERS, FallbackLevel, Table};
use crate::instance_lock::InstanceLock;
use crate::kernel::KernelError;
use crate::nfnetlink::{Change, Nfnetlink, Set};
use crate::nft;
use crate::vip::rtnl::{Link, Rtnl, RtnlError};
use stead_proto::{
    guard::{GuardPolicy, Prefix},
    site::SettingError,
};

/// Totals since the table was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// SYNs that passed while the dead-man timer was running.
    pub licensed: u64,
    /// SYNs that passed by the allow-list.
    pub allowed: u64,
    /// SYNs that passed within the limit.
    pub limited: u64,
    /// SYNs dropped above it.
    pub dropped: u64,
    /// Packets refused by the quarantine.
    pub refused: u64,
}

/// What [`SynLimit::verify`] found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// The rules are unchanged, or another agent manages them.
    Intact,
    /// The rules were removed or changed, and have been rewritten.
    Restored,
}

#[derive(Debug, thiserror::Error)]
pub enum SynLimitError {
    #[error("invalid guard policy: {0:?}")]
    Policy(Vec<SettingError>),
    /// The name is not safe to put into a rule.
    #[error("{0:?} is not a valid interface name")]
    Uplink(String),
    #[error("nftables: {0}; the SYN limit is unchanged")]
    Kernel(#[source] std::io::Error),
    #[error("another agent manages the SYN limit on {0}")]
    Waiting(String),
    #[error("nft: {0}; the rules are unchanged, check `nft list ruleset`")]
    Nft(KernelError),
    /// With the reason for each fallback level.
    #[error("nft: {}; the rules are unchanged, check `nft list ruleset`", .0.join("; "))]
    NoLevel(Vec<String>),
}

/// The SYN limit on one uplink.
#[derive(Debug)]
pub struct SynLimit {
    table: Table,
    uplink: String,
    ifindex: u32,
    policy: GuardPolicy,
    /// The best fallback level to try.
    best: FallbackLevel,
    /// Why each better fallback level is unavailable.
    fallback_reasons: Vec<String>,
    /// Whether nft was too slow for the last installation, so that the level is still to be chosen.
    has_timed_out: bool,
    /// The lock on this uplink's table; `None` while another agent holds it.
    lock: Option<InstanceLock>,
    rtnl: Option<Rtnl>,
    kernel: Option<Nfnetlink>,
    /// The expected listing of the table, without counts and state elements.
    written: String,
    /// The generation of the rules after our own last change.
    generation: u32,
    throttled: bool,
    quarantined: bool,
}

impl SynLimit {
    /// Installs the limit, or adopts an existing one with its counts, throttle and quarantine. Does not start
    /// the dead-man timer. Also returns why each better fallback level is unavailable.
    ///
    /// While another agent manages the limit, or nft does not answer in time, the level is `None` until [`Self::verify`] installs it.
    ///
    /// # Errors
    /// [`SynLimitError`] if the policy or the name is invalid. Missing kernel features only lower the level.
    pub fn open(
        uplink: &str,
        ifindex: u32,
        policy: GuardPolicy,
    ) -> Result<(Self, Vec<String>), SynLimitError> {
        Self::open_at(uplink, ifindex, policy, FallbackLevel::NetdevEgress)
    }

    /// As [`Self::open`], with `best` as the best fallback level to try.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_at(
        uplink: &str,
        ifindex: u32,
        policy: GuardPolicy,
        best: FallbackLevel,
    ) -> Result<(Self, Vec<String>), SynLimitError> {
        let errors = policy.check();
        if !errors.is_empty() {
            return Err(SynLimitError::Policy(errors));
        }
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@:".contains(&byte);
        if uplink.is_empty() || uplink.len() > 15 || !uplink.bytes().all(plain) {
            return Err(SynLimitError::Uplink(uplink.into()));
        }
        let mut syn_limit = Self {
            table: Table::of(FallbackLevel::None, ifindex),
            uplink: uplink.into(),
            ifindex,
            policy,
            best,
            fallback_reasons: Vec::new(),
            has_timed_out: false,
            lock: None,
            rtnl: Rtnl::open().ok(),
            kernel: None,
            written: String::new(),
            generation: 0,
            throttled: false,
            quarantined: false,
        };
        match InstanceLock::take(&syn_limit.table.name) {
            Ok(lock) => {
                syn_limit.lock = Some(lock);
                syn_limit.install();
            }
            Err(taken) => {
                let why = format!("{taken} already limits {uplink}, so this agent waits: stop one of them");
                syn_limit.fallback_reasons.push(why);
            }
        }
        let fallback_reasons = syn_limit.fallback_reasons.clone();
        Ok((syn_limit, fallback_reasons))
    }

    #[must_use]
    pub const fn level(&self) -> FallbackLevel {
        self.table.level
    }

    /// Why each better fallback level is unavailable now.
    #[must_use]
    pub fn fallback_reasons(&self) -> &[String] {
        &self.fallback_reasons
    }

    /// Whether [`Self::verify`] will try again to install the limit.
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        self.has_timed_out || self.lock.is_none()
    }

    /// Whether the limit applies regardless of the dead-man timer.
    #[must_use]
    pub const fn is_throttled(&self) -> bool {
        self.throttled
    }

    /// Whether new connections are restricted to the `friends` prefixes.
    #[must_use]
    pub const fn is_quarantined(&self) -> bool {
        self.quarantined
    }

    /// Renews the dead-man timer.
    ///
    /// # Errors
    /// [`SynLimitError::Kernel`]; the timer then expires.
    pub fn renew(&mut self) -> Result<(), SynLimitError> {
        if self.lock.is_none() {
            // The other agent renews its own.
            return Ok(());
        }
        self.change(&[("licence", Change::Put(self.policy.licence_ms.into()))])
    }

    /// Applies the limit to everything outside the allow-list. This survives the agent.
    ///
    /// # Errors
    /// [`SynLimitError::Kernel`]; then nothing has changed.
    pub fn throttle(&mut self) -> Result<(), SynLimitError> {
        self.change(&[("throttle", Change::Put(0)), ("licence", Change::Take)])?;
        self.throttled = true;
        Ok(())
    }

    /// Ends the throttle and starts the dead-man timer.
    ///
    /// # Errors
    /// [`SynLimitError::Kernel`]; then nothing has changed.
    pub fn lift(&mut self) -> Result<(), SynLimitError> {
        let licence = Change::Put(self.policy.licence_ms.into());
        self.change(&[("throttle", Change::Take), ("licence", licence)])?;
        self.throttled = false;
        Ok(())
    }

    /// Restricts new connections to `friends` and the policy's `friends`. This survives the agent.
    ///
    /// # Errors
    /// [`SynLimitError`]; then nothing has changed.
    pub fn quarantine(&mut self, friends: &[Prefix]) -> Result<(), SynLimitError> {
        let friends = [&self.policy.friends[..], friends].concat();
        let policy = GuardPolicy { friends, ..self.policy.clone() };
        let errors = policy.check();
        if !errors.is_empty() {
            return Err(SynLimitError::Policy(errors));
        }
        self.load(&rules::friends(&self.table, &policy.friends)).map_err(SynLimitError::Nft)?;
        self.change(&[("quarantine", Change::Put(0))])?;
        self.quarantined = true;
        Ok(())
    }

    /// Ends the quarantine.
    ///
    /// # Errors
    /// [`SynLimitError`]; then it goes on.
    pub fn release(&mut self) -> Result<(), SynLimitError> {
        self.change(&[("quarantine", Change::Take)])?;
        self.quarantined = false;
        self.load(&rules::friends(&self.table, &self.policy.friends)).map_err(SynLimitError::Nft)
    }

    /// Replaces the policy. Counts, dead-man timer, throttle and quarantine stay.
    ///
    /// # Errors
    /// [`SynLimitError`]; then the old one stays.
    pub fn follow(&mut self, policy: GuardPolicy) -> Result<(), SynLimitError> {
        let errors = policy.check();
        if !errors.is_empty() {
            return Err(SynLimitError::Policy(errors));
        }
        if self.level() == FallbackLevel::None {
            self.policy = policy;
            return Ok(());
        }
        let script = rules::ruleset(&self.table, &self.uplink, &policy);
        self.load(&script).map_err(SynLimitError::Nft)?;
        self.policy = policy;
        Ok(())
    }

    /// The counts so far; they outlive the agent, not the table.
    ///
    /// # Errors
    /// [`SynLimitError::Kernel`].
    pub fn counters(&mut self) -> Result<Counters, SynLimitError> {
        let Some(kernel) = &mut self.kernel else { return Ok(Counters::default()) };
        let (family, table) = (self.table.level.family(), &self.table.name);
        let mut read = |name| kernel.counter(family, table, name).map_err(SynLimitError::Kernel);
        let [licensed, allowed, limited, dropped, refused] = COUNTERS.map(&mut read);
        Ok(Counters {
            licensed: licensed?,
            allowed: allowed?,
            limited: limited?,
            dropped: dropped?,
            refused: refused?,
        })
    }

    /// Restores the rules if they were changed. Also follows a renamed or recreated uplink, takes over
    /// from an agent that has stopped, and repeats an installation that has timed out.
    ///
    /// # Errors
    /// [`SynLimitError`] if they cannot be restored.
    pub fn verify(&mut self) -> Result<Found, SynLimitError> {
        if self.lock.is_none() {
            return self.take_over().map(|()| Found::Intact);
        }
        self.follow_uplink()?;
        if self.has_timed_out && self.lock.is_some() {
            return self.install_late().map(|()| Found::Intact);
        }
        let Some(kernel) = &mut self.kernel else { return Ok(Found::Intact) };
        let generation = kernel.generation().map_err(SynLimitError::Kernel)?;
        if generation == self.generation {
            return Ok(Found::Intact);
        }
        if self.listed().is_ok_and(|listed| listed == self.written) && self.flags() == self.expected_flags() {
            self.generation = generation;
            return Ok(Found::Intact);
        }
        let level = self.level();
        tracing::warn!(rung = %level, "another program changed the rules that limit new connections. They are restored; find that program");
        let flags = self.expected_flags();
        self.write_table().map_err(SynLimitError::Nft)?;
        self.mark(flags)?;
        Ok(Found::Restored)
    }

    /// Removes the limit.
    ///
    /// # Errors
    /// [`SynLimitError::Nft`] if it is still there.
    pub fn close(self) -> Result<(), SynLimitError> {
        if self.level() == FallbackLevel::None {
            return Ok(());
        }
        nft::run(&rules::removal(&self.table)).map_err(|error| SynLimitError::Nft(error.into()))
    }

    /// Installs the limit at the best available fallback level, and records why each better one failed.
    fn install(&mut self) {
        self.remove_orphans();
        self.fallback_reasons.clear();
        self.has_timed_out = false;
        let best = self.best;
        for level in [FallbackLevel::NetdevEgress, FallbackLevel::InetOutput]
            .into_iter()
            .filter(|level| *level >= best)
        {
            self.table = Table::of(level, self.ifindex);
            match self.write_table() {
                Ok(()) => return,
                // Every level needs nft, so report this only once.
                Err(error @ KernelError::Nft(nft::Error::Missing)) => {
                    self.fallback_reasons = vec![error.to_string()]
                }
                // The kernel may have taken the rules. Beside a table of a lower level, nobody would renew their timer.
                Err(KernelError::Nft(nft::Error::Timeout)) => {
                    self.fallback_reasons.push(nft::TRIED_AGAIN.into());
                    self.has_timed_out = true;
                    break;
                }
                Err(why) => self.fallback_reasons.push(format!("no {level}: {why}")),
            }
        }
        self.table = Table::of(FallbackLevel::None, self.ifindex);
        self.kernel = None;
    }

    /// Removes our tables for deleted interfaces. nft hooks by name, so they would limit a new interface of
    /// that name, with no way to renew their timer.
    fn remove_orphans(&mut self) {
        let links = self.rtnl.as_mut().and_then(|rtnl| rtnl.links().ok());
        let (Some(links), Ok(listed)) = (links, nft::list(&["list", "tables"])) else { return };
        for orphan in rules::orphans(&listed, &links.iter().map(|link| link.ifindex).collect()) {
            match nft::run(&rules::removal(&orphan)) {
                Ok(()) => {
                    tracing::info!(table = %orphan, "removed the SYN limit of a deleted network interface")
                }
                Err(why) => {
                    tracing::warn!(table = %orphan, %why, "cannot remove the SYN limit of a network interface that no longer exists")
                }
            }
        }
    }

    /// If the other agent has stopped, adopts its limit, throttle and quarantine.
    fn take_over(&mut self) -> Result<(), SynLimitError> {
        let Some(lock) = InstanceLock::take_over(&self.table.name) else { return Ok(()) };
        self.lock = Some(lock);
        tracing::info!("taking over the SYN limit of another agent that has ended");
        self.install_late()
    }

    /// Installs the limit in an agent that already runs. The counts are reset, because earlier ones would look like a new flood.
    fn install_late(&mut self) -> Result<(), SynLimitError> {
        self.install();
        if self.level() == FallbackLevel::None {
            return Ok(());
        }
        tracing::info!(rung = %self.level(), shortfalls = ?self.fallback_reasons, "the SYN limit is installed");
        nft::run(&format!("reset counters table {}\n", self.table))
            .map_err(|error| SynLimitError::Nft(error.into()))
    }

    /// Follows an uplink that was renamed or recreated. nft hooks interfaces by name, and the state sets use
    /// the index.
    fn follow_uplink(&mut self) -> Result<(), SynLimitError> {
        let Some(link) = self.moved() else { return Ok(()) };
        let (flags, earlier) = (self.expected_flags(), self.table.clone());
        tracing::warn!(
            from = self.uplink,
            to = link.name,
            "the network interface was renamed or created again; the SYN limit was moved to it"
        );
        if earlier.level != FallbackLevel::None {
            // The old rules would limit the next interface with that name.
            nft::run(&rules::removal(&earlier)).map_err(|error| SynLimitError::Nft(error.into()))?;
        }
        if link.ifindex != self.ifindex {
            self.lock = None;
            self.lock = InstanceLock::take(&Table::of(FallbackLevel::None, link.ifindex).name).ok();
        }
        let before = (std::mem::replace(&mut self.uplink, link.name), self.ifindex);
        self.ifindex = link.ifindex;
        if self.lock.is_none() {
            self.table = Table::of(FallbackLevel::None, self.ifindex);
            self.kernel = None;
            return Ok(());
        }
        self.install();
        if self.level() == FallbackLevel::None {
            // As if it had not moved yet: the next call tries again.
            (self.uplink, self.ifindex) = before;
            (self.throttled, self.quarantined) = flags;
            return Err(SynLimitError::NoLevel(self.fallback_reasons.clone()));
        }
        self.mark(flags)
    }

    /// The uplink, if its name or index changed.
    fn moved(&mut self) -> Option<Link> {
        let rtnl = self.rtnl.as_mut()?;
        match rtnl.link(self.ifindex) {
            Ok(link) => (link.name != self.uplink).then_some(link),
            Err(RtnlError::NoInterface) => {
                rtnl.links().ok()?.into_iter().find(|link| link.name == self.uplink)
            }
            // Nothing is known, so nothing is changed.
            Err(RtnlError::NotPermitted | RtnlError::NoIpv6 | RtnlError::Kernel { .. }) => None,
        }
    }

    /// Overwrites the kernel's throttle and quarantine flags.
    fn mark(&mut self, flags: (bool, bool)) -> Result<(), SynLimitError> {
        (self.throttled, self.quarantined) = flags;
        let put = |on| if on { Change::Put(0) } else { Change::Take };
        self.change(&[("throttle", put(self.throttled)), ("quarantine", put(self.quarantined))])
    }

    /// Writes the rules, keeping an earlier table's counts and state, and records the kernel's listing.
    fn write_table(&mut self) -> Result<(), KernelError> {
        let mut kernel = Nfnetlink::open()?;
        let script = rules::ruleset(&self.table, &self.uplink, &self.policy);
        if let Err(first) = nft::run(&script) {
            if first == nft::Error::Timeout {
                return Err(first.into());
            }
            // The table cannot be updated (changed sets, renamed uplink). Replace it in one transaction and
            // keep its state.
            let (throttled, quarantined) = self.flags();
            let mut script = rules::removal(&self.table) + &script;
            for (name, on) in [("throttle", throttled), ("quarantine", quarantined)] {
                if on {
                    script += &format!("add element {} {name} {{ {} }}\n", self.table, self.ifindex);
                }
            }
            nft::run(&script).map_err(|_| first)?;
        }
        self.written = self.listed()?;
        (self.throttled, self.quarantined) = self.flags();
        self.generation = kernel.generation()?;
        self.kernel = Some(kernel);
        Ok(())
    }

    /// Runs an nft script and records the new listing.
    fn load(&mut self, script: &str) -> Result<(), KernelError> {
        if self.level() == FallbackLevel::None {
            return Ok(());
        }
        nft::run(script)?;
        self.written = self.listed()?;
        if let Some(kernel) = &mut self.kernel {
            self.generation = kernel.generation()?;
        }
        Ok(())
    }

    fn change(&mut self, changes: &[(&str, Change)]) -> Result<(), SynLimitError> {
        if self.lock.is_none() {
            return Err(SynLimitError::Waiting(self.uplink.clone()));
        }
        let Some(kernel) = &mut self.kernel else { return Ok(()) };
        let set = |name| Set { family: self.table.level.family(), table: &self.table.name, name };
        let changes: Vec<_> = changes.iter().map(|(name, change)| (set(name), *change)).collect();
        // Interface index keys use native byte order.
        kernel.change(&self.ifindex.to_ne_bytes(), &changes).map_err(SynLimitError::Kernel)?;
        self.generation = self.generation.wrapping_add(1);
        Ok(())
    }

    /// Our table without its counts and without the elements that mark a state.
    fn listed(&self) -> Result<String, KernelError> {
        let table = self.table.to_string();
        let words: Vec<_> = table.split(' ').collect();
        let listed = nft::list(&[&["-n", "-s", "list", "table"], &words[..]].concat())?;
        let mut kept = String::new();
        let (mut in_mark, mut in_licence) = (false, false);
        for line in listed.lines() {
            let word = line.trim();
            if let Some(name) = word.strip_prefix("set ") {
                in_licence = name.starts_with("licence");
                in_mark = ["licence", "throttle", "quarantine"].iter().any(|mark| name.starts_with(mark));
            }
            // A timer element without a timeout was added by another program.
            let ours = |word: &str| word.matches(',').count() + 1 == word.matches("timeout").count();
            let mark = in_mark && word.starts_with("elements");
            if !mark || (in_licence && !ours(word)) {
                kept.push_str(line);
                kept.push('\n');
            }
        }
        Ok(kept)
    }

    /// Whether the kernel has this uplink throttled, and quarantined.
    fn flags(&self) -> (bool, bool) {
        (self.has("throttle"), self.has("quarantine"))
    }

    const fn expected_flags(&self) -> (bool, bool) {
        (self.throttled, self.quarantined)
    }

    fn has(&self, set: &str) -> bool {
        let table = self.table.to_string();
        let words: Vec<_> = table.split(' ').collect();
        nft::list(&[&["list", "set"], &words[..], &[set]].concat())
            .is_ok_and(|listing| listing.contains("elements"))
    }
}

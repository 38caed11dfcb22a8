//! Trials of firewall rules.
//!
//! **Invariant.** Firewall rules become part of the site only after their trial has begun.

use crate::command::Outcome;
use crate::features::firewall::FirewallTrial;
use crate::limits::FIREWALL_TRIAL_MS_MAX;
use crate::reason::{Reason, Refusal};
use crate::sentences::Listed;
use crate::site::Site;
use crate::state::State;

impl State {
    /// The latest trial and its log index. It ends when the roster changes, so that no new server repeats it.
    #[must_use]
    pub fn firewall_trial(&self) -> Option<&(u64, FirewallTrial)> {
        self.trial.as_ref().filter(|(index, _)| *index > self.roster_index)
    }

    pub(crate) fn try_firewall(
        &mut self,
        index: u64,
        trial: Option<FirewallTrial>,
    ) -> Result<Outcome, Refusal> {
        if let Some(FirewallTrial { firewall, lasts_ms }) = &trial {
            let mut is_valid = *lasts_ms <= FIREWALL_TRIAL_MS_MAX;
            firewall.check_rules(&mut |_, _| is_valid = false);
            if !is_valid {
                return Err(Reason::SiteUnsound { keys: Listed(["firewall".into()].into()) }.into());
            }
        }
        self.trial = trial.map(|trial| (index, trial));
        Ok(Outcome::Done)
    }

    /// Ends the trial if a change of the site makes its rules permanent, or removes the firewall.
    pub(crate) fn confirm_firewall(&mut self, next: &Site) -> Result<(), Refusal> {
        if next.firewall != self.site.firewall {
            let tried = self.firewall_trial().map(|(_, trial)| &trial.firewall);
            if next.firewall.is_some() && next.firewall.as_ref() != tried {
                return Err(Reason::FirewallUntried.into());
            }
            self.trial = None;
        }
        Ok(())
    }
}

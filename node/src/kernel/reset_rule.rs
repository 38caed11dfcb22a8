//! Answers visitors of a closed port with a TCP reset, so that browsers try the next address at once. HTTP/3 gets ICMP's
//! "port unreachable".
//!
//! The gate marks refused packets (`bpf/gate.bpf.c`), and one early nft rule rejects them. The rule works
//! without the agent. Without the rule, the port is still closed but does not answer.

use super::gate_nft::prefix;
use crate::nfnetlink::{Family, Nfnetlink};
use crate::nft;

/// `REFUSED_MARK` in `bpf/gate.bpf.c`.
pub(super) const MARK: u32 = 0x5ead_0c10;
const CHAIN: &str = "refused";

/// The rule of one agent.
#[derive(Debug)]
pub struct ResetRule {
    table: String,
    kernel: Option<Nfnetlink>,
}

impl ResetRule {
    /// A handle to the rule of `instance`, whether it is installed or not.
    #[must_use]
    pub fn of(instance: &str) -> Self {
        Self { table: table(instance), kernel: Nfnetlink::open().ok() }
    }

    /// Installs the rule if it is missing.
    ///
    /// # Errors
    /// nft's error message.
    pub fn ensure_installed(&mut self) -> Result<(), nft::Error> {
        // An earlier release has left only the rule for TCP.
        let is_installed = self.kernel.as_mut().is_some_and(|kernel| {
            kernel.hooked_rules(Family::Inet, &self.table, CHAIN).is_ok_and(|rules| rules > 1)
        });
        if is_installed { Ok(()) } else { nft::run(&ruleset(&self.table)) }
    }

    /// Removes the rule if it exists.
    pub(super) fn remove(instance: &str) {
        if let Err(why) = nft::run(&format!("delete table inet {}\n", table(instance))) {
            tracing::debug!(%why, "no TCP reset rule to remove");
        }
    }
}

fn table(instance: &str) -> String {
    prefix(instance).replacen("gate", "refusal", 1)
}

/// Before connection tracking, and before container runtimes redirect visitors.
fn ruleset(table: &str) -> String {
    format!(
        "add table inet {table}\ndelete table inet {table}\ntable inet {table} {{\n  chain {CHAIN} {{\n    type filter hook prerouting \
         priority -350; policy accept;\n    meta mark {MARK:#x} meta l4proto tcp reject with tcp reset\n    \
         meta mark {MARK:#x} meta l4proto udp reject\n  }}\n}}\n"
    )
}

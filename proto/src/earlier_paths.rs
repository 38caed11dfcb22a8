//! The public paths of earlier releases. Nothing in stead uses them.

pub use crate::features::{backup, certificates, database, files, forwarding as forward, notify};
pub use crate::{
    flood::monitor as lookout, incident_text as remark, isolation as tribunal, what_if as foresight,
};

pub mod fence {
    pub use crate::features::fence::spec::*;
    pub use crate::features::fence::{FenceOrder, Fenced, Fencing};
}

pub mod host {
    pub use crate::features::access;
    pub use crate::features::firewall::{FirewallSeen, FirewallTrial, bans};
    pub use crate::features::integrity::comparison;
    pub use crate::report::inspection::*;
    pub mod baseline {
        pub use crate::features::integrity::baseline::*;
        pub use crate::id::Digest;
    }
}

pub mod upkeep {
    pub use crate::features::absence::Absence;
    pub use crate::features::configuration::Rollout;
    pub use crate::features::rebuild::{Rebuild, RebuildStage};
}

/// The former contents of `crate::site`.
pub(crate) mod in_site {
    pub use super::fence;
    pub use crate::features::backup::spec as backup;
    pub use crate::features::configuration::spec as configuration;
    pub use crate::features::files::spec as files;
    pub use crate::features::integrity::spec as integrity;
    pub use crate::features::rebuild::spec as rebuild;

    pub mod certificate {
        pub use crate::features::certificates::spec::*;
        pub use crate::site::Reload;
    }

    pub mod database {
        pub use crate::features::database::spec::*;
        pub use crate::site::values::is_plain_path;
    }

    pub mod firewall {
        pub use crate::features::firewall::spec::*;
        pub use crate::site::Ports;
    }

    pub mod public {
        pub use crate::features::abuse::spec::*;
        pub use crate::features::status_page::spec::*;
        pub use crate::site::holding::*;
    }
}

#[doc(hidden)]
impl crate::dns::Records {
    #[must_use]
    pub fn ticket(&self) -> Option<alloc::string::String> {
        self.ballot()
    }

    #[must_use]
    pub fn with_ticket(&self, ballot: Option<alloc::string::String>) -> Self {
        self.with_ballot(ballot)
    }
}

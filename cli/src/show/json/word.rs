//! The fixed words of the JSON format, as enums.
//!
//! **Invariant.** Scripts compare these words, so they never change. The code compares only the enums.

use serde::Serializer;
use stead_proto::incident::IncidentKind;
use stead_proto::roster::Role;

/// Declares enums that are serialized and displayed as their words. They are ordered as they are listed.
macro_rules! word_enums {
    ($($(#[$about:meta])* $visibility:vis enum $Name:ident { $($(#[$meaning:meta])* $Variant:ident = $word:literal,)+ })+) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        $visibility enum $Name {
            $($(#[$meaning])* $Variant,)+
        }

        impl $Name {
            /// Its word in JSON.
            #[must_use]
            $visibility const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$Variant => $word,)+
                }
            }
        }

        impl std::fmt::Display for $Name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.pad(self.as_str())
            }
        }

        impl serde::Serialize for $Name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }
    )+};
}

pub(crate) use word_enums;

word_enums! {
    /// A node's answer, compared with that of the majority.
    pub enum Opinion {
        Agrees = "agrees",
        Behind = "behind",
        Differs = "differs",
        /// There is no answer.
        Silent = "silent",
    }

    /// The state of a node, as its peers see it.
    pub enum Liveness {
        Up = "up",
        /// Only some reach it.
        Cut = "cut",
        Lost = "lost",
    }

    /// The health of a service on one node.
    pub enum ServiceState {
        Healthy = "healthy",
        /// It fails, and is being started.
        Ailing = "ailing",
        Down = "down",
        /// It runs only on the holder.
        Standby = "standby",
        Unknown = "unknown",
    }

    /// Whether an endpoint has one holder, with healthy services.
    pub enum EndpointState {
        Served = "served",
        HoldingPage = "holding-page",
        /// Several nodes report that they serve it.
        Contested = "contested",
        /// Too few voters confirm the holder.
        Unsure = "unsure",
        Vacant = "vacant",
    }

    /// Whether a DNS service or a provider sends visitors to the holder.
    pub enum RoutingState {
        Pending = "pending",
        Active = "active",
        Failed = "failed",
    }

    /// Whether a node could take an endpoint over.
    pub enum Verdict {
        Holds = "holds",
        Next = "next",
        /// It comes after the next.
        Able = "able",
        Unable = "unable",
    }

    /// The state of stead's firewall on one node.
    pub enum FirewallState {
        On = "on",
        Off = "off",
        Trial = "trial",
        Failing = "failing",
        /// There is no recent report.
        Unknown = "unknown",
    }

    /// Whether the system files of a node match its baseline.
    pub enum IntegrityState {
        Ok = "ok",
        Changed = "changed",
        Off = "off",
        /// There is no recent comparison.
        Unknown = "unknown",
    }

    /// What an accusation asks for.
    pub enum Sanction {
        Demote = "demote",
        Isolate = "isolate",
    }

    /// The limit on a node's outbound connections.
    pub enum Posture {
        /// Only the ceiling applies.
        Free = "free",
        /// The SYN limit and the allow-list apply.
        Throttled = "throttled",
        /// Its kernel cannot limit them.
        NoLimit = "no-limit",
        Unknown = "unknown",
    }

    /// Whether a node receives a flood.
    pub enum Alarm {
        Quiet = "quiet",
        UnderAttack = "under-attack",
        /// The sensor has no input.
        Blind = "blind",
    }

    /// What a detector has found.
    pub enum DetectorLevel {
        /// It lacks its input.
        Blind = "blind",
        Calm = "calm",
        /// A reason to throttle the node.
        Suspect = "suspect",
        /// Proof that the node is hostile.
        Convict = "convict",
    }
}

pub(super) fn of_role<S: Serializer>(role: &Option<Role>, serializer: S) -> Result<S::Ok, S::Error> {
    match role {
        Some(role) => serializer.serialize_str(role.as_str()),
        None => serializer.serialize_none(),
    }
}

pub(super) fn of_incident<S: Serializer>(kind: &IncidentKind, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(kind.traits().word)
}

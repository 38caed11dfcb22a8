//! The columns of the table of incident kinds, and the macro that makes a type of its rows.

use crate::id::{Name, NodeId, PublicKey};
use alloc::{format, string::String};

/// What all incidents of one kind share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traits {
    /// The value of `matter` in JSON.
    pub word: &'static str,
    pub urgency: Urgency,
    pub lines: Lines,
    pub ends: Ends,
    pub meaning: &'static str,
    pub remedy: &'static str,
}

/// How recipients hear of an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Not at all: it is routine, or its command shows the result.
    Silent,
    Normal,
    /// The notification should wake the operator.
    Urgent,
    /// Urgent, and sent sooner, because it does not heal by itself.
    BreakIn,
    /// Urgent, and never held back: the site is down, or visitors may not reach it.
    Outage,
}

/// Which of the planner's lines an open incident takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lines {
    /// Only the one that opens it.
    First,
    /// One for each new fact.
    Each,
}

/// When the leader closes an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ends {
    /// It records a single event, and needs no closing line.
    AtOnce,
    /// When its problem is gone.
    WithProblem,
    /// When its problem is gone, or its node is removed.
    WithRemoval,
    /// When its problem is gone, or its node is removed or isolated.
    WithNode,
}

/// A field of an incident kind.
pub(super) trait Subject {
    /// As a title shows it.
    fn text(&self, name_of: &dyn Fn(NodeId) -> String) -> String;

    fn node(&self) -> Option<NodeId> {
        None
    }
}

impl Subject for NodeId {
    fn text(&self, name_of: &dyn Fn(NodeId) -> String) -> String {
        name_of(*self)
    }

    fn node(&self) -> Option<NodeId> {
        Some(*self)
    }
}

impl Subject for Name {
    fn text(&self, _: &dyn Fn(NodeId) -> String) -> String {
        self.as_str().into()
    }
}

impl Subject for PublicKey {
    fn text(&self, _: &dyn Fn(NodeId) -> String) -> String {
        format!("{self:?}")
    }
}

/// Declares `IncidentKind`. A title must name each field of its row.
macro_rules! incident_kinds {
    ($(
        $Kind:ident $(($($field:ident: $Type:ty),+))? = $word:literal {
            title: $title:literal,
            urgency: $urgency:ident, lines: $lines:ident, ends: $ends:ident,
            meaning: $meaning:literal,
            remedy: $remedy:literal,
        }
    )+) => {
        /// The subject of an incident. Each has at most one open incident, to which further events are added as lines.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
        pub enum IncidentKind {
            $($Kind $(($($Type),+))?,)+
        }

        /// The rows by number, to find them in `IncidentKind::ALL`.
        enum Row {
            $($Kind,)+
        }

        impl IncidentKind {
            /// The traits of every kind, in the order of the table.
            pub const ALL: &[Traits] = &[$(Traits {
                word: $word,
                urgency: Urgency::$urgency,
                lines: Lines::$lines,
                ends: Ends::$ends,
                meaning: $meaning,
                remedy: $remedy,
            },)+];

            #[must_use]
            #[allow(clippy::as_conversions, clippy::indexing_slicing, reason = "`Row` and `ALL` have the same rows")]
            pub const fn traits(&self) -> &'static Traits {
                &Self::ALL[match self { $(Self::$Kind { .. } => Row::$Kind,)+ } as usize]
            }

            /// The node that it is about.
            pub(crate) fn node(&self) -> Option<NodeId> {
                match self {
                    $(Self::$Kind $(($($field),+))? => None$($(.or($field.node()))+)?,)+
                }
            }

            pub(super) fn title(&self, name_of: &dyn Fn(NodeId) -> alloc::string::String) -> alloc::string::String {
                match self {
                    $(Self::$Kind $(($($field),+))? => alloc::format!($title $($(, $field = $field.text(name_of))+)?),)+
                }
            }
        }
    };
}

pub(super) use incident_kinds;

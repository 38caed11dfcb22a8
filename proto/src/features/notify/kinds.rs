//! What part an incident has in a [story](super::story).

use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;

/// Whether an incident is about the availability of the site or its data. The others are notified one by one.
pub(super) const fn is_part(kind: &IncidentKind) -> bool {
    is_passing(kind)
        || matches!(
            kind,
            IncidentKind::Move(_)
                | IncidentKind::NodeLost(_)
                | IncidentKind::NodeUnwell(_)
                | IncidentKind::Files(_)
                | IncidentKind::Standstill(_)
                | IncidentKind::Backup(_)
                | IncidentKind::Rehearsal(_)
                | IncidentKind::CronSkipped
        )
}

/// Whether it leaves nothing behind once it is closed, and comes with any move or restart.
pub(super) const fn is_passing(kind: &IncidentKind) -> bool {
    kind.is_outage()
        || matches!(
            kind,
            IncidentKind::ServiceDown(..)
                | IncidentKind::Standby(..)
                | IncidentKind::Database(_)
                | IncidentKind::ForwardingFailed(_)
        )
}

/// Failed routing may concern only a standby.
pub(super) const fn means_down(kind: &IncidentKind) -> bool {
    kind.is_outage() && !matches!(kind, IncidentKind::RoutingFailed(_))
}

/// Whether it can be the first sign of a fault that then opens further incidents. Of a broken link, that is the forwarding or the database.
pub(super) const fn is_cause(kind: &IncidentKind) -> bool {
    is_passing(kind)
        || matches!(kind, IncidentKind::NodeLost(_) | IncidentKind::NodeUnwell(_) | IncidentKind::Move(_))
}

/// Whether commits may be lost.
pub(super) const fn is_loss(text: Option<&IncidentText>) -> bool {
    matches!(
        text,
        Some(
            IncidentText::DatabaseSalvaged { .. }
                | IncidentText::DatabaseForced { .. }
                | IncidentText::LateCopyPromoted { .. }
        )
    )
}

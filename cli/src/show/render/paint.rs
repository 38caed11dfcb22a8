//! The colours of status words.

/// The severity of a status word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Not a status word.
    Plain,
    Good,
    Warn,
    Bad,
}

/// Whether status words get ANSI colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paint {
    Colour,
    Plain,
}

impl Paint {
    pub(crate) fn word(self, tone: Tone, text: &str) -> String {
        let code = match (self, tone) {
            (Self::Plain, _) | (_, Tone::Plain) => return text.into(),
            (Self::Colour, Tone::Good) => "32",
            (Self::Colour, Tone::Warn) => "33",
            (Self::Colour, Tone::Bad) => "31",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}

pub(crate) fn tone(word: &str) -> Tone {
    match word {
        "ok" | "agrees" | "free" | "best" | "up" | "served" | "healthy" | "holds" | "next" | "able"
        | "active" | "yes" | "valid" | "protected" => Tone::Good,
        "degraded" | "behind" | "cut" | "ailing" | "unknown" | "holding page" | "unsure" | "drained"
        | "probation" | "open" | "throttled" | "lower" | "suspects" | "accused" | "flooded" | "shielded"
        | "blind" | "expiring" | "not-loaded" | "new-names" | "unprotected" => Tone::Warn,
        "no quorum" | "differs" | "silent" | "lost" | "down" | "vacant" | "contested" | "unable"
        | "no limit" | "cut off" | "isolated" | "quarantined" | "missing" | "proves" | "expired" => Tone::Bad,
        _ => Tone::Plain,
    }
}

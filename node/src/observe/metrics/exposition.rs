//! The text format: <https://prometheus.io/docs/instrumenting/exposition_formats/>.

use std::fmt::{self, Write};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Gauge,
    /// Only increases, and resets when the agent restarts.
    Counter,
}

/// An integer value that is printed in base units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Whole(u64),
    /// Milliseconds, printed as seconds.
    Ms(u64),
    /// Microseconds, printed as seconds.
    Us(u64),
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Whole(number)
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Whole(number.into())
    }
}

impl From<bool> for Value {
    fn from(is_so: bool) -> Self {
        Self::Whole(is_so.into())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(number) => write!(f, "{number}"),
            Self::Ms(ms) => write!(f, "{}.{:03}", ms / 1_000, ms % 1_000),
            Self::Us(us) => write!(f, "{}.{:06}", us / 1_000_000, us % 1_000_000),
        }
    }
}

/// All samples of one metric.
#[derive(Debug)]
pub(super) struct Family {
    name: &'static str,
    head: String,
    samples: String,
}

impl Family {
    pub(super) fn new(name: &'static str, kind: Kind, help: &str) -> Self {
        let kind = match kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
        };
        let head = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        Self { name, head, samples: String::new() }
    }

    pub(super) fn sample(&mut self, node: &str, labels: &[(&str, &str)], value: Value) {
        let _ = write!(self.samples, "{}{{node=\"{}\"", self.name, escaped(node));
        for (label, text) in labels {
            let _ = write!(self.samples, ",{label}=\"{}\"", escaped(text));
        }
        let _ = writeln!(self.samples, "}} {value}");
    }

    /// Appends the metric to `text` if it has samples.
    pub(super) fn write(self, text: &mut String) {
        if !self.samples.is_empty() {
            text.push_str(&self.head);
            text.push_str(&self.samples);
        }
    }
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        let mut family = Family::new("stead_x", Kind::Gauge, "A test.");
        family.sample("a", &[("why", "\"} 1\nstead_y 2\\")], Value::Ms(1_050));
        let mut text = String::new();
        family.write(&mut text);
        let sample = r#"stead_x{node="a",why="\"} 1\nstead_y 2\\"} 1.050"#;
        assert_eq!(text, format!("# HELP stead_x A test.\n# TYPE stead_x gauge\n{sample}\n"));
    }

    #[test]
    fn seconds_are_printed_with_the_measured_precision() {
        assert_eq!(Value::Us(310).to_string(), "0.000310");
        assert_eq!(Value::Ms(61_007).to_string(), "61.007");
    }
}

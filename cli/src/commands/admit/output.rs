//! The JSON and text output of `stead admit` and `stead readmit`.

use crate::json::Document;
use crate::render::SYSTEMD_HINT;
use crate::words::span;
use serde::Serialize;
use std::fmt::Write;

/// `admit`: the new member and its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Admitted {
    /// The node's name.
    pub(crate) name: String,
    /// The node's ID.
    pub(crate) id: u64,
    /// `voter`, `witness` or `learner`.
    pub(crate) role: String,
    /// The `host:port` at which its peers reach it.
    pub(crate) address: String,
    /// Its public key, 64 hexadecimal digits.
    pub(crate) key: String,
    /// The directory of its files; `null` without `--out`.
    pub(crate) directory: Option<String>,
    /// Whether that directory contains its secret key.
    pub(crate) has_secret: bool,
    /// The log entry; `null` if it had been admitted before.
    pub(crate) index: Option<u64>,
    /// How long it must be up to date before it votes; `null` if its role has no vote.
    pub(crate) promote_after_ms: Option<u64>,
    /// The end of its probation; `null` if it is not on probation.
    pub(crate) probation_until_unix_ms: Option<u64>,
}

impl Document for Admitted {
    const KIND: &'static str = "admitted";
}

pub(super) fn render(node: &Admitted) -> String {
    let Admitted { name, id, role, address, .. } = node;
    let mut text = match node.index {
        Some(index) => {
            format!("Added {name} to the mesh as a {role} (#{id}, stored as entry {index}).\n")
        }
        None => {
            format!("{name} is in the mesh already, as a {role} (#{id}). Nothing was changed there.\n")
        }
    };
    text.push_str("\nNext:\n");
    let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
    match &node.directory {
        Some(directory) => {
            let _ = writeln!(
                text,
                "1. Copy its directory to its server, readable by root only:\n     scp -rp {directory}/. root@{host}:/etc/stead/"
            );
            if !node.has_secret {
                text.push_str("   The secret key is not included: add it as node.key.\n");
            }
        }
        None => {
            let _ = writeln!(
                text,
                "1. Create its files, and copy them to the server that has the key:\n     stead admit {name}={address} --key {} \
                 --out DIR",
                node.key
            );
        }
    }
    text.push_str(
        "2. If that server has old data in /var/lib/stead, move it away.\n\
         3. Start its agent, the first time with --create:\n     stead agent --config /etc/stead/agent.toml --create\n",
    );
    text.push_str(SYSTEMD_HINT);
    text.push_str("4. Wait until it has joined:\n     stead nodes\n");
    match (node.probation_until_unix_ms, node.promote_after_ms) {
        (Some(_), _) => {
            let _ = writeln!(
                text,
                "\nIt starts on probation: it copies the data, but neither votes nor serves. `stead undrain {name}` ends the probation \
                 early."
            );
        }
        (None, Some(ms)) => {
            let _ = writeln!(
                text,
                "\nIt first copies the data, and votes after it has been up to date for {}.",
                span(ms)
            );
        }
        (None, None) => {
            let _ = writeln!(text, "\nIt has no vote. To give it one: `stead role {name} voter`.");
        }
    }
    if let Some(directory) = node.directory.as_ref().filter(|_| node.has_secret) {
        let _ = writeln!(
            text,
            "Delete {directory} here after copying it: anyone with its node.key can act as {name}."
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admit_says_what_comes_next() {
        let first = Admitted {
            name: "d".into(),
            id: 4,
            role: "voter".into(),
            address: "10.0.0.4:7832".into(),
            key: "ab".repeat(32),
            directory: Some("new/d".into()),
            has_secret: true,
            index: Some(131),
            promote_after_ms: Some(30_000),
            probation_until_unix_ms: None,
        };
        let again = Admitted { index: None, has_secret: false, ..first.clone() };
        let order_alone = Admitted {
            role: "learner".into(),
            directory: None,
            has_secret: false,
            promote_after_ms: None,
            ..first.clone()
        };
        let back = Admitted { probation_until_unix_ms: Some(1_800_000_000_000), ..order_alone.clone() };
        let json = format!("{:#}\n", first.to_json());
        insta::assert_snapshot!(
            [render(&first), render(&again), render(&order_alone), render(&back), json].join("\n")
        );
    }
}

//! Results of commands that change something, and the next steps.

use crate::json::{Admitted, Checked, Deployed, Done, Made, Wiped};
use crate::words::span;
use std::fmt::Write;

const FEW: &str = "\nWith fewer than three voters, the loss of one server can take the site offline. Add a small third server with \
                   --witness.\n";

const PACKAGED: &str =
    "   or, with the systemd unit:\n     touch /etc/stead/first-start && systemctl start stead\n";

/// An order that was committed.
pub(crate) fn done(done: &Done) -> String {
    let mut text = done.text.clone();
    match done.index {
        Some(index) => drop(write!(text, " (stored as entry {index} in {} ms)", done.took_ms)),
        None => text.push_str(" (stored, although the answer was lost)"),
    }
    text.push('\n');
    if let Some(version) = done.site_version {
        let _ = writeln!(text, "The site is now at version {version}. To go back: `stead site rollback`.");
    }
    if done.carried_out == Some(false) {
        text.push_str("It is stored, but not carried out yet. `stead status` and `stead why ENDPOINT` show what is missing.\n");
    }
    text
}

/// `remove --wipe`.
pub(crate) fn wiped(wiped: &Wiped) -> String {
    format!("Deleted stead, its key and its data on {} ({}).\n", wiped.destination, wiped.node)
}

/// `apply --check`.
pub(crate) fn checked(checked: &Checked) -> String {
    let mut text = compared(checked);
    for (heading, lines) in [("Warnings", &checked.warnings), ("Notes", &checked.notes)] {
        if !lines.is_empty() {
            let _ = writeln!(text, "\n{heading}:\n- {}", lines.join("\n- "));
        }
    }
    text
}

fn compared(checked: &Checked) -> String {
    match (checked.changes, checked.newest) {
        (Some(false), Some(version)) => {
            format!("The file is valid, and the same as version {version}.\n")
        }
        (Some(true), Some(version)) => {
            format!(
                "{}\nThe file is valid. It would replace version {version}. Nothing was changed.\n",
                checked.diff
            )
        }
        (_, _) => {
            "The file is valid. No mesh answers, so it was not compared with the current site.\n".into()
        }
    }
}

/// `stead deploy`.
pub(crate) fn deployed(deployed: &Deployed) -> String {
    let nodes = deployed.nodes.len();
    if deployed.to_do > 0 {
        return format!("{} of {nodes} servers need changes. Nothing was changed.\n", deployed.to_do);
    }
    let cluster = deployed.cluster.as_deref().map(short).unwrap_or_default();
    if !deployed.well {
        return format!(
            "Everything is installed, but mesh {cluster} is unhealthy. `stead status` shows why.\n"
        );
    }
    let untouched = deployed.nodes.iter().all(|node| node.changed.is_empty());
    let mut text = match untouched {
        true => format!("Mesh {cluster} is healthy. Nothing had to be changed on its {nodes} servers.\n"),
        false => {
            format!("Mesh {cluster} is healthy: {nodes} servers, installed in {}.\n", span(deployed.took_ms))
        }
    };
    let missing = deployed.nodes.iter().flat_map(|node| node.missing.iter().map(move |path| (node, path)));
    let copies: String = missing
        .map(|(node, path)| {
            let name = path.rsplit('/').next().unwrap_or(path);
            format!("  scp {name} {}:{path}\n", node.destination)
        })
        .collect();
    if !copies.is_empty() {
        let _ = write!(
            text,
            "\nStill missing: the tokens with which the servers move the site. Copy them from this machine:\n{copies}"
        );
    }
    let _ = writeln!(text, "\nNext:\n  stead --context {} status", deployed.context);
    if nodes + usize::from(deployed.tiebreaker) < 3 {
        text.push_str(FEW);
    }
    let directory = std::path::Path::new(&deployed.context).parent().unwrap_or(std::path::Path::new("."));
    let _ = writeln!(
        text,
        "\nKeep {} secret, and keep a copy elsewhere: its operator.key controls this mesh.",
        directory.display()
    );
    text
}

/// `stead init`.
pub(crate) fn made(made: &Made) -> String {
    let mut text =
        format!("Created mesh {} with {} servers.\n\nNext:\n", short(&made.cluster), made.nodes.len());
    text.push_str("1. Copy each directory to its server, readable by root only:\n");
    for node in &made.nodes {
        let host = node.address.rsplit_once(':').map_or(node.address.as_str(), |(host, _)| host);
        let _ = writeln!(text, "     scp -rp {}/. root@{host}:/etc/stead/", node.directory);
    }
    text.push_str(
        "2. Start the agent on each server, the first time with --create:\n     stead agent --config /etc/stead/agent.toml --create\n",
    );
    text.push_str(PACKAGED);
    text.push_str("3. Check the mesh:\n");
    let _ = writeln!(text, "     stead --context {} status", made.context);
    if made.nodes.len() < 3 {
        text.push_str(FEW);
    }
    let directory = std::path::Path::new(&made.context).parent().unwrap_or(std::path::Path::new("."));
    let _ = writeln!(
        text,
        "\nKeep {} secret, and keep a copy elsewhere: its operator.key controls this mesh. Delete the servers' \
         directories here after copying them.",
        directory.display()
    );
    text
}

/// `stead admit`.
pub(crate) fn admitted(node: &Admitted) -> String {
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
    text.push_str(PACKAGED);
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

fn short(cluster: &str) -> &str {
    cluster.get(..8).unwrap_or(cluster)
}

//! `mesh.toml`, the context file: which mesh an operator connects to, and with which key.
//!
//! Search order: `--context`, `$STEAD_CONTEXT`, `./mesh.toml`, `~/.config/stead/mesh.toml`, the directory of
//! `stead deploy`, `/etc/stead/mesh.toml`. Root on a server needs no context and uses the agent's local
//! socket. With several meshes, each has a directory under `~/.config/stead` and is selected by that
//! directory's name.
//!
//! **Invariant.** An explicitly named mesh is used or reported as an error, never skipped.

use crate::agent_file::address;
use crate::document::{Document, Problem, Table, Value};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};
use stead_proto::id::{ClusterId, Name, NodeId, PublicKey};
use stead_proto::limits::{ADDRESSES_MAX, NODES_MAX};
use stead_proto::roster::Member;
use stead_proto::state::State;

/// Where `stead deploy` keeps a mesh's files, relative to the operator's configuration directory.
pub const DEPLOYED: &str = "stead/mesh";
/// The agent's local socket.
pub const SOCKET: &str = "/run/stead/agent.sock";

/// An operator's connection settings for one mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    pub cluster: ClusterId,
    /// The file of the operator's secret key.
    pub operator_key: PathBuf,
    /// The nodes at the time the file was written. Newer nodes are discovered through them.
    pub nodes: Vec<Contact>,
}

/// How to reach one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    pub name: Name,
    pub id: NodeId,
    pub key: PublicKey,
    /// Candidate addresses, as `host:port`.
    pub addresses: Vec<String>,
}

/// How to reach the mesh: through a context file or an agent's local socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    Context(PathBuf),
    Socket(PathBuf),
}

/// The locations to search for a context.
#[derive(Clone, Debug, Default)]
pub struct SearchPaths {
    /// `--context` or `$STEAD_CONTEXT`.
    pub named: Option<PathBuf>,
    /// The working directory.
    pub here: PathBuf,
    /// `$XDG_CONFIG_HOME`, or `$HOME/.config`.
    pub config_home: Option<PathBuf>,
    /// `/etc/stead`.
    pub system: PathBuf,
    pub socket: PathBuf,
}

/// The directory that has `operator/mesh.toml`.
pub(crate) fn mesh_directory(context_file: &Path) -> Option<PathBuf> {
    Some(std::path::absolute(context_file).ok()?.parent()?.parent()?.into())
}

/// The file with which an operator reaches the mesh whose keys are in `directory`.
pub(crate) fn context_file(directory: &Path) -> PathBuf {
    directory.join("operator").join("mesh.toml")
}

/// `$XDG_CONFIG_HOME`, or `$HOME/.config`.
pub(crate) fn config_home(environment: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let path = |name: &str| environment(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    path("XDG_CONFIG_HOME").or_else(|| path("HOME").map(|home| home.join(".config")))
}

impl SearchPaths {
    /// The default locations. `named` is the value of `--context`.
    #[must_use]
    pub fn usual(named: Option<PathBuf>, environment: impl Fn(&str) -> Option<OsString>) -> Self {
        Self {
            named,
            here: PathBuf::from("."),
            config_home: config_home(&environment),
            system: PathBuf::from("/etc/stead"),
            socket: PathBuf::from(SOCKET),
        }
    }

    /// Returns the first location that exists.
    ///
    /// # Errors
    /// A message that lists the searched locations, or the meshes to choose from.
    pub fn find(&self) -> Result<Found, String> {
        if let Some(named) = &self.named {
            let by_name = self.meshes().into_iter().find(|(name, _)| Path::new(name) == named);
            return Ok(Found::Context(by_name.map_or_else(|| named.clone(), |(_, file)| file)));
        }
        let mut looked = vec![self.here.join("mesh.toml")];
        looked.extend(self.config_home.iter().map(|home| home.join("stead").join("mesh.toml")));
        looked.extend(self.config_home.iter().map(|home| context_file(&home.join(DEPLOYED))));
        looked.push(self.system.join("mesh.toml"));
        if let Some(found) = looked.iter().find(|path| path.is_file()) {
            return Ok(Found::Context(found.clone()));
        }
        if self.socket.exists() {
            return Ok(Found::Socket(self.socket.clone()));
        }
        let meshes: Vec<String> = self.meshes().into_iter().map(|(name, _)| name).collect();
        if !meshes.is_empty() {
            return Err(format!("no mesh selected; choose one with --context NAME: {}", meshes.join(", ")));
        }
        let looked: Vec<String> = looked.iter().map(|path| path.display().to_string()).collect();
        Err(format!(
            "no mesh found: no context file at {}, and no local agent at {}.\nSpecify the context file \
             with --context FILE or $STEAD_CONTEXT. To create a mesh, run `stead deploy` or `stead init`.",
            looked.join(", "),
            self.socket.display()
        ))
    }
}

impl SearchPaths {
    /// The name and context file of each mesh in the operator's configuration directory.
    #[must_use]
    pub fn meshes(&self) -> Vec<(String, PathBuf)> {
        let home = self.config_home.iter().filter_map(|home| home.join("stead").read_dir().ok());
        let file_in = |directory: PathBuf| {
            let files = [directory.join("mesh.toml"), directory.join("operator").join("mesh.toml")];
            files.into_iter().find(|file| file.is_file())
        };
        let named = |entry: io::Result<std::fs::DirEntry>| {
            let entry = entry.ok()?;
            Some((entry.file_name().into_string().ok()?, file_in(entry.path())?))
        };
        let mut meshes: Vec<(String, PathBuf)> = home.flatten().filter_map(named).collect();
        meshes.sort();
        meshes
    }
}

impl Context {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// All problems in the file.
    pub fn load(path: &Path) -> Result<Self, Vec<Problem>> {
        let base = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Self::parse(&path.display().to_string(), base, &crate::file::read_text(path)?)
    }

    /// Parses `text`. Problems refer to `file`; a relative key path is resolved against `base`.
    ///
    /// # Errors
    /// All problems in the text.
    pub fn parse(file: &str, base: &Path, text: &str) -> Result<Self, Vec<Problem>> {
        let document = Document::parse(file, text);
        let context = read(&document.root(), base);
        match (context, document.finish().0) {
            (Some(context), problems) if problems.is_empty() => Ok(context),
            (_, problems) => Err(problems),
        }
    }

    /// Returns this context updated to the roster in `state`. Entries of remaining nodes are unchanged.
    /// `newcomer` is a new member and the address that the operator gave for it.
    #[must_use]
    pub fn following(&self, state: &State, newcomer: Option<(NodeId, &str)>) -> Self {
        let contact = |member: &Member| {
            let known = self.nodes.iter().find(|contact| contact.id == member.id).cloned();
            known.unwrap_or_else(|| {
                let mut contact = contact_of(member);
                if let Some((_, address)) = newcomer.filter(|(id, _)| *id == member.id) {
                    contact.addresses = vec![address.into()];
                }
                contact
            })
        };
        Self { nodes: state.members.values().map(contact).collect(), ..self.clone() }
    }

    /// Atomically replaces the file at `path`.
    ///
    /// # Errors
    /// An I/O error; the file is then unchanged.
    pub fn replace(&self, path: &Path) -> io::Result<()> {
        let beside = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let key = self.operator_key.strip_prefix(beside).unwrap_or(&self.operator_key);
        crate::file::replace(path, self.write(&key.to_string_lossy()).as_bytes())
    }

    /// Serializes the context as TOML.
    #[must_use]
    pub fn write(&self, operator_key: &str) -> String {
        let quoted = |text: &str| toml::Value::from(text).to_string();
        let mut text = format!(
            "# Tells the `stead` command how to reach the mesh. This file is not secret; the operator \
             key is.\ncluster = \"{}\"\noperator_key = {}\n",
            self.cluster,
            quoted(operator_key)
        );
        for Contact { name, id, key, addresses } in &self.nodes {
            let addresses: Vec<String> = addresses.iter().map(|a| quoted(a)).collect();
            let addresses = addresses.join(", ");
            // Writing to a string cannot fail.
            let _ = write!(
                text,
                "\n[[node]]\nname = \"{name}\"\nid = {}\nkey = \"{key}\"\naddresses = [{addresses}]\n",
                id.0
            );
        }
        text
    }
}

fn read(root: &Table<'_>, base: &Path) -> Option<Context> {
    let hex = "\"2f1c…\" (64 hexadecimal digits)";
    let cluster = root.require("cluster", hex).and_then(|value| value.parse::<ClusterId>("mesh id", hex));
    let key = root.require("operator_key", "\"operator.key\"").and_then(|value| value.text());
    let listed = root.require("node", "[[node]] with name, id, key and addresses");
    let listed = listed.and_then(|value| value.list("[[node]]")).unwrap_or_default();
    let nodes: Vec<Option<Contact>> = listed.iter().map(contact).collect();
    let names: BTreeSet<&Name> = nodes.iter().flatten().map(|node| &node.name).collect();
    let ids: BTreeSet<NodeId> = nodes.iter().flatten().map(|node| node.id).collect();
    let complete = nodes.iter().flatten().count();
    if names.len() != complete || ids.len() != complete {
        root.complain("node", "two nodes have the same name or id; use the names and ids from the roster");
    }
    if listed.len() > NODES_MAX {
        root.complain("node", format!("too many nodes: {}; the limit is {NODES_MAX}", listed.len()));
    }
    root.finish();
    let nodes = nodes.into_iter().collect::<Option<Vec<Contact>>>()?;
    Some(Context { cluster: cluster?, operator_key: base.join(key?), nodes })
}

fn contact(value: &Value<'_>) -> Option<Contact> {
    let table = value.table()?;
    let hex = "\"2f1c…\" (64 hexadecimal digits)";
    let name = table.require("name", "\"a\"").and_then(|value| value.parse("name", "\"a\""));
    let id = table.require("id", "1").and_then(|value| value.number(0..=i64::MAX));
    let key = table.require("key", hex).and_then(|value| value.parse("public key", hex));
    let addresses = table.require("addresses", "[\"10.0.0.1:7832\"]");
    let addresses = addresses.and_then(|value| {
        let items = value.list("[\"10.0.0.1:7832\"]")?;
        if items.len() > ADDRESSES_MAX {
            value.complain(format!("too many addresses: {}; the limit is {ADDRESSES_MAX}", items.len()));
        }
        items.iter().map(address).collect::<Option<Vec<String>>>()
    });
    table.finish();
    let id = NodeId(u64::try_from(id?).ok()?);
    Some(Contact { name: name?, id, key: key?, addresses: addresses? })
}

pub(crate) fn contact_of(member: &Member) -> Contact {
    Contact {
        name: member.name.clone(),
        id: member.id,
        key: member.key,
        addresses: member.addresses.iter().map(ToString::to_string).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn context() -> Context {
        let contact = |name: &str, id| Contact {
            name: name.parse().unwrap(),
            id: NodeId(id),
            key: PublicKey([u8::try_from(id).unwrap(); 32]),
            addresses: vec![format!("10.0.0.{id}:7832"), format!("{name}.example.org:7832")],
        };
        Context {
            cluster: ClusterId([7; 32]),
            operator_key: PathBuf::from("/x/operator.key"),
            nodes: vec![contact("a", 1), contact("b", 2)],
        }
    }

    #[test]
    fn formatting_and_parsing_round_trip() {
        let text = context().write("operator.key");
        assert_eq!(Context::parse("mesh.toml", Path::new("/x"), &text), Ok(context()));
    }

    #[test]
    fn a_context_follows_the_roster_and_keeps_what_its_operator_wrote() {
        let answers = crate::sample::healthy();
        let mut state = crate::agreement::Agreement::of(&answers).state().unwrap().clone();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mesh.toml");
        let mut known = context();
        known.operator_key = directory.path().join("operator.key");
        state.members.remove(&NodeId(1));
        let now = known.following(&state, Some((NodeId(3), "w.example.org:7832")));
        now.replace(&path).unwrap();
        let read = Context::load(&path).unwrap();
        let actual: Vec<(&str, &str)> =
            read.nodes.iter().map(|node| (node.name.as_str(), node.addresses[0].as_str())).collect();
        assert_eq!(actual, [("b", "10.0.0.2:7832"), ("w", "w.example.org:7832")]);
        assert_eq!(read.nodes[0].addresses.len(), 2, "the configured host name is kept");
        assert_eq!((read.operator_key, read.cluster), (known.operator_key, known.cluster));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no partial file is left");
    }

    #[test]
    fn all_errors_of_a_context_are_reported_at_once_with_their_lines() {
        let text = "cluster = \"12\"\nkeyfile = \"x\"\n\n[[node]]\nname = \"A\"\nid = -1\nkey = 5\n\n[[node]]\nname = \"b\"\n\
                    adresses = []\n";
        let problems = Context::parse("mesh.toml", Path::new("."), text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }

    #[test]
    fn locations_are_searched_in_order_and_a_named_file_is_never_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let below = |name: &str| directory.path().join(name);
        for name in ["here", "home/stead", "etc"] {
            fs::create_dir_all(below(name)).unwrap();
            fs::write(below(name).join("mesh.toml"), "").unwrap();
        }
        fs::write(below("sock"), "").unwrap();
        let mut places = SearchPaths {
            named: Some(below("nowhere.toml")),
            here: below("here"),
            config_home: Some(below("home")),
            system: below("etc"),
            socket: below("sock"),
        };
        assert_eq!(places.find(), Ok(Found::Context(below("nowhere.toml"))));
        places.named = None;
        for place in ["here", "home/stead", "etc"] {
            let file = below(place).join("mesh.toml");
            assert_eq!(places.find(), Ok(Found::Context(file.clone())));
            fs::remove_file(file).unwrap();
        }
        assert_eq!(places.find(), Ok(Found::Socket(below("sock"))));
        fs::remove_file(below("sock")).unwrap();
        assert!(places.find().unwrap_err().contains("--context"));
    }

    #[test]
    fn one_of_several_meshes_must_be_selected_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let below = |name: &str| directory.path().join("stead").join(name);
        for name in ["shop/operator", "blog", "empty"] {
            fs::create_dir_all(below(name)).unwrap();
        }
        let (shop, blog) = (below("shop/operator/mesh.toml"), below("blog/mesh.toml"));
        fs::write(&shop, "").unwrap();
        fs::write(&blog, "").unwrap();
        let mut places = SearchPaths { config_home: Some(directory.path().into()), ..SearchPaths::default() };
        places.here = below("empty");
        insta::assert_snapshot!(places.find().unwrap_err(), @"no mesh selected; choose one with --context NAME: blog, shop");
        for (name, file) in [("shop", shop), ("blog", blog), ("empty", "empty".into())] {
            places.named = Some(name.into());
            assert_eq!(places.find(), Ok(Found::Context(file)));
        }
    }
}

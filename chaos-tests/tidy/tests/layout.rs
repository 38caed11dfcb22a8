//! The modules of the product import each other in one direction only, in every folder.
//!
//! A folder counts as one module towards its siblings. It may use its children, and they may use it. Tests may import anything.
//!
//! The exception is `features`: the central lists name every feature, and every feature needs the central types. So features have
//! rules of their own, which ARCHITECTURE.md states.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The segments of a path, from the root of its crate.
type Module = Vec<String>;

const FEATURES: &str = "features";
/// It only re-exports.
const EARLIER_PATHS: &str = "earlier_paths";
/// The modules of each crate that list the features.
const CENTRAL: [(&str, &[&str]); 3] = [
    ("proto", &["site", "report", "state", "planner", "mesh"]),
    ("node", &["agent"]),
    ("cli", &["files", "show", "commands"]),
];

#[test]
fn no_two_modules_import_each_other() {
    for name in ["proto", "node", "cli", "deploy", "chaos-tests/lab", "chaos-tests/sim", "chaos-tests/vopr"] {
        let sources = sources_of(name);
        assert!(imports(&sources).len() > 20, "{name}: the imports are read wrongly");
        assert_eq!(
            cycles(&sources),
            Vec::<String>::new(),
            "{name}: move what they share into a file of its own"
        );
    }
}

#[test]
fn features_import_each_other_only_as_the_architecture_lists_it() {
    let found: BTreeSet<(String, String)> =
        CENTRAL.iter().flat_map(|(name, _)| between_features(&sources_of(name))).collect();
    let page = fs::read_to_string(repository().join("ARCHITECTURE.md")).unwrap();
    let table = page.split("| feature | imports | for |\n|---|---|---|\n").nth(1).unwrap();
    let names =
        |cell: &str| -> Vec<String> { cell.split('`').skip(1).step_by(2).map(String::from).collect() };
    let mut listed = BTreeSet::new();
    for row in table.lines().take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = row.split('|').collect();
        listed.extend(names(cells[2]).into_iter().map(|to| (names(cells[1]).concat(), to)));
    }
    let (unlisted, unused): (Vec<_>, Vec<_>) =
        (found.difference(&listed).collect(), listed.difference(&found).collect());
    assert!(
        unlisted.is_empty(),
        "move what these share out of `features`, or list them in ARCHITECTURE.md: {unlisted:?}"
    );
    assert!(unused.is_empty(), "ARCHITECTURE.md lists imports that no longer exist: {unused:?}");
}

#[test]
fn the_mechanisms_know_no_feature() {
    for (name, central) in CENTRAL {
        let all = imports(&sources_of(name));
        let importers = all.iter().filter(|(_, to)| to[..] == [FEATURES]).map(|(from, _)| from[0].as_str());
        let others: Vec<&str> =
            importers.filter(|module| !central.contains(module) && *module != EARLIER_PATHS).collect();
        assert!(others.is_empty(), "{name}: only {central:?} may import a feature, not {others:?}");
    }
}

#[test]
fn an_import_of_another_feature_is_found_however_it_is_written() {
    let found = |text: &str| {
        let files = [("", ""), ("features::a::x", text), ("features::b::y", ""), ("features::context", "")];
        Vec::from_iter(between_features(&files.map(|(module, text)| (segments(module), text.into())).into()))
    };
    for text in
        ["use crate::features::b::B;", "use super::super::b;", "use stead_proto::features::{a, b::B};"]
    {
        assert_eq!(found(text), [("a".into(), "b".into())], "{text}");
    }
    assert_eq!(found("use crate::features::{Context, a::A, context::Ask};"), []);
}

#[test]
fn a_cycle_is_found_however_it_is_written() {
    let found = |text: &str| {
        let files = [
            ("", "pub use a::{inner as short};"),
            ("a", ""),
            ("a::inner", "use crate::b::B;"),
            ("b", "use super::c;"),
            ("c", text),
        ];
        cycles(&files.map(|(module, text)| (segments(module), text.into())).into())
    };
    for text in ["use crate::a::A;", "use super::{Root,\n a::{self, A}};", "let x = crate::short::f(1, 2);"] {
        assert_eq!(found(text), ["a -> b", "b -> c", "c -> a"], "{text}");
    }
    for text in ["/// See [`crate::a`].", "#[cfg(test)]\nmod tests {\n use crate::a; }"] {
        assert_eq!(found(text), Vec::<String>::new(), "{text}");
    }
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn sources_of(package: &str) -> BTreeMap<Module, String> {
    let mut sources = BTreeMap::new();
    read(&repository().join(package).join("src"), &[], &mut sources);
    sources
}

/// Which feature imports which other one, of this crate or of another.
fn between_features(sources: &BTreeMap<Module, String>) -> BTreeSet<(String, String)> {
    // Only a folder is a feature. The few files beside the folders serve all of them.
    let is_shared =
        |name: &str| ["context", "links", "blocking"].contains(&name) || name.starts_with(char::is_uppercase);
    let feature = |path: &[String]| match path {
        [top, name, ..] if top == FEATURES && !is_shared(name) && name != "self" => Some(name.clone()),
        _ => None,
    };
    let mut found = BTreeSet::new();
    for (module, text) in sources {
        let Some(from) = feature(module) else { continue };
        for (_, path) in paths(text) {
            let target = if path[0].starts_with("stead_") {
                Some(path[1..].to_vec())
            } else {
                absolute(module, &path)
            };
            found.extend(
                target
                    .and_then(|target| feature(&target))
                    .filter(|to| *to != from)
                    .map(|to| (from.clone(), to)),
            );
        }
    }
    found
}

/// A path that begins with `crate` or `super`, from the root of the crate.
fn absolute(module: &Module, path: &Module) -> Option<Module> {
    match path.iter().take_while(|segment| *segment == "super").count() {
        0 => (path[0] == "crate").then(|| path[1..].to_vec()),
        up => Some([&module[..module.len().saturating_sub(up)], &path[up..]].concat()),
    }
}

fn read(directory: &Path, parent: &[String], sources: &mut BTreeMap<Module, String>) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_stem().unwrap().to_str().unwrap();
        let module = [parent, &segments(if matches!(name, "mod" | "lib") { "" } else { name })].concat();
        if path.is_dir() {
            read(&path, &module, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") && !name.ends_with("tests") {
            sources.insert(module, fs::read_to_string(&path).unwrap());
        }
    }
}

/// The imports that are part of a cycle.
fn cycles(sources: &BTreeMap<Module, String>) -> Vec<String> {
    let mut all = imports(sources);
    all.retain(|(_, to)| to[..] != [FEATURES] && to[..] != [EARLIER_PATHS]);
    let leads_back = |(from, to): &&(Module, Module)| {
        let (mut reached, mut open) = (BTreeSet::new(), vec![to]);
        while let Some(at) = open.pop() {
            open.extend(
                all.iter().filter(|(one, next)| one == at && reached.insert(next)).map(|(_, next)| next),
            );
        }
        reached.contains(from)
    };
    all.iter()
        .filter(leads_back)
        .map(|(from, to)| format!("{} -> {}", from.join("::"), to.join("::")))
        .collect()
}

/// Which module imports which of its siblings.
fn imports(sources: &BTreeMap<Module, String>) -> BTreeSet<(Module, Module)> {
    let short: BTreeMap<String, Module> = paths(&sources[&Module::new()]).into_iter().collect();
    let mut found = BTreeSet::new();
    for (module, text) in sources {
        for (_, path) in paths(text) {
            let Some(mut target) = absolute(module, &path) else { continue };
            if let Some(full) =
                target.first().and_then(|first| short.get(first)).filter(|full| sources.contains_key(*full))
            {
                target.splice(..1, full.clone());
            }
            let fork = module.iter().zip(&target).position(|(one, other)| one != other);
            found.extend(fork.map(|at| (module[..=at].to_vec(), target[..=at].to_vec())));
        }
    }
    found
}

/// Each path with several segments, and the name under which it is imported.
fn paths(text: &str) -> Vec<(String, Module)> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code: Vec<&str> = code.lines().filter_map(|line| line.split("//").next()).collect();
    let code = code.join(" ").replace(" as ", "@");
    let is_separator = |c: char| !(c.is_alphanumeric() || "_:@".contains(c));
    // What stands before each open brace of a `use`.
    let (mut prefixes, mut found) = (Vec::<&str>::new(), Vec::new());
    for piece in code.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        let (path, alias) = word.split_once('@').map_or((word, None), |(path, alias)| (path, Some(alias)));
        let path = segments(&(prefixes.concat() + path));
        if piece.ends_with("::{") {
            prefixes.push(word);
        } else if let ([_, .., last], false) = (path.as_slice(), word.is_empty()) {
            found.push((alias.unwrap_or(last).to_owned(), path));
        }
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }
    found
}

fn segments(path: &str) -> Module {
    path.split("::").filter(|segment| !segment.is_empty()).map(String::from).collect()
}

//! The modules of the product import each other in one direction only, in every folder.
//!
//! A folder counts as one module towards its siblings. It may use its children, and they may use it. Tests may import anything.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The segments of a path, from the root of its crate.
type Module = Vec<String>;

#[test]
fn no_two_modules_import_each_other() {
    for name in ["proto", "node", "cli", "deploy", "chaos-tests/lab", "chaos-tests/sim", "chaos-tests/vopr"] {
        let mut sources = BTreeMap::new();
        read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name).join("src"), &[], &mut sources);
        assert!(imports(&sources).len() > 20, "{name}: the imports are read wrongly");
        assert_eq!(
            cycles(&sources),
            Vec::<String>::new(),
            "{name}: move what they share into a file of its own"
        );
    }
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
    let all = imports(sources);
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
            let mut target = match path.iter().take_while(|segment| *segment == "super").count() {
                0 if path[0] == "crate" => path[1..].to_vec(),
                0 => continue,
                up => [&module[..module.len().saturating_sub(up)], &path[up..]].concat(),
            };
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

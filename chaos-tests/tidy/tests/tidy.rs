//! Checks the repository: headers, crate dependencies, unsafe code, unfinished work and
//! machine-specific paths.
//!
//! **Invariant.** Each rule is a pure function from a file to violations. It is first tested on a bad file,
//! so it cannot pass vacuously.
//!
//! Deliberately absent: checks that rustfmt, clippy and cargo-deny make.
#![allow(clippy::panic, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The entries allowed in the root of the repository.
const TOP_LEVEL: [&str; 23] = [
    ".cargo",
    ".ci",
    ".config",
    ".gitignore",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "README.md",
    "SECURITY.md",
    "chaos-tests",
    "cli",
    "clippy.toml",
    "deny.toml",
    "deploy",
    "docs",
    "node",
    "proto",
    "rust-toolchain.toml",
    "rustfmt.toml",
];
/// The crates of the workspace, and which of the others each may use.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("proto", &[]),
    ("node", &["stead-proto"]),
    ("cli", &["stead-proto", "stead-node", "stead-deploy"]),
    ("deploy", &["stead-proto"]),
    (
        "chaos-tests/lab",
        &[
            "stead-run",
            "stead-proto",
            "stead-node",
            "stead-deploy",
            "stead",
            "stead-sim",
            "stead-test-needs",
            "stead-test-world",
        ],
    ),
    ("chaos-tests/machines", &["stead-run", "stead-test-needs", "stead-tidy"]),
    ("chaos-tests/needs", &[]),
    ("chaos-tests/needs/attribute", &["stead-test-needs"]),
    ("chaos-tests/needs/summary", &[]),
    ("chaos-tests/run", &[]),
    ("chaos-tests/sim", &["stead-proto", "stead-test-world"]),
    ("chaos-tests/tidy", &[]),
    ("chaos-tests/vopr", &["stead-proto", "stead-node", "stead-sim"]),
    ("chaos-tests/world", &["stead-proto"]),
];
/// The allowed dependencies of `proto`: encodings, signatures, hashes and errors. None does I/O.
const PROTO_MAY_USE: [&str; 8] =
    ["serde", "serde_bytes", "base64ct", "bincode", "ed25519-dalek", "sha2", "thiserror", "zeroize"];

/// What the agent does in one place.
const ONE_WAY: [OneWay; 4] = [
    // The others move directories, or so many files that their file system is synced once for all.
    OneWay {
        words: &["fs::rename("],
        allowed_in: &[
            "base/replace.rs",
            "storage/layout.rs",
            "mariadb/directory.rs",
            "release/store.rs",
            "release/swap.rs",
        ],
        advice: "use base::replace",
    },
    // The others keep a process beyond any task: a companion, or an `nft` that owns a table.
    OneWay {
        words: &[".spawn()", ".output()"],
        allowed_in: &[
            "base/program.rs",
            "companion/handle.rs",
            "companion/helper.rs",
            "kernel/owned_table.rs",
            "holding/dnat_override.rs",
        ],
        advice: "use base::program",
    },
    OneWay { words: &["(), String>", "Self, String>"], allowed_in: &[], advice: "give the error a type" },
    OneWay { words: &["ring::test"], allowed_in: &[], advice: "this is for tests only" },
];

struct OneWay {
    words: &'static [&'static str],
    /// The ends of paths.
    allowed_in: &'static [&'static str],
    advice: &'static str,
}

struct SourceFile {
    path: String,
    text: String,
}

#[test]
fn every_rust_file_has_a_header_and_code() {
    let wrong = |file: &SourceFile| {
        let headed = file.text.starts_with("//! ");
        let written = file.text.lines().any(|line| !line.is_empty() && !line.starts_with("//"));
        match (headed, written) {
            (true, true) => None,
            (false, _) => Some(format!("{}: begin with `//! `, purpose and invariant", file.path)),
            (true, false) => {
                Some(format!("{}: the file has only a header: add code or delete it", file.path))
            }
        }
    };
    assert!(wrong(&file("a.rs", "use core::fmt;\n//! Late.")).is_some());
    assert!(wrong(&file("a.rs", "//! Some day.\n\n// Soon.\n")).is_some());
    none(rust(&tree()).filter_map(wrong));
}

#[test]
fn every_rust_file_is_part_of_a_program() {
    // Tests in a file without a `mod` declaration are silently never run.
    let forgotten = |tree: &[SourceFile]| -> Vec<String> {
        let named: BTreeSet<(&str, &str)> = tree.iter().flat_map(modules_named).collect();
        let lost = rust(tree).filter(|file| {
            let path: Vec<&str> = in_package(&file.path).trim_end_matches(".rs").split('/').collect();
            let root = matches!(path[..], [_, "build"] | [_, "src", "bin", _] | [_, "tests", _]);
            let module = path.iter().rev().find(|part| **part != "mod").unwrap_or(&"");
            !root && !matches!(*module, "main" | "lib") && !named.contains(&(path[0], *module))
        });
        lost.map(|file| format!("{}: no `mod` names it, so it is never compiled", file.path)).collect()
    };
    let lab = |text| [file("a/tests/lab/main.rs", text), file("a/tests/lab/flood.rs", "")];
    assert_eq!(forgotten(&lab("mod flood;")).len(), 0);
    assert_eq!(forgotten(&lab("")).len(), 1);
    none(forgotten(&tree()).into_iter());
}

#[test]
fn nothing_is_ignored_or_left_for_later() {
    let bad = [
        concat!("#[", "ignore"),
        concat!("to", "do!("),
        concat!("unimple", "mented!("),
        concat!("TO", "DO"),
        concat!("FIX", "ME"),
    ];
    let left = |file: &SourceFile| find(file, &bad, "do it now or open an issue");
    assert_eq!(left(&file("a.rs", concat!("fn a() {\n    to", "do!()\n}\n#[", "ignore]\n"))).len(), 2);
    none(tree().iter().flat_map(left));
}

#[test]
fn nothing_names_a_machine_or_a_registry() {
    let bad = [
        concat!("/wo", "rk/"),
        concat!("/fa", "rm/"),
        concat!("/root", "/."),
        concat!("/home", "/"),
        concat!("crates", ".io"),
        concat!("py", "pi.org"),
        concat!("registry", ".npmjs"),
        concat!("deb.", "debian.org"),
    ];
    let traces = |file: &SourceFile| find(file, &bad, "remove this machine-specific path or host");
    assert_eq!(traces(&file("a.md", concat!("ok\nsee /wo", "rk/x"))).len(), 1);
    // The lock file has to say where its crates come from.
    none(tree().iter().filter(|file| file.path != "Cargo.lock").flat_map(traces));
}

#[test]
fn unsafe_code_is_in_sys_modules_and_argued_for() {
    let block = concat!("un", "safe { f() }");
    assert_eq!(unsafe_uses(&file("a.rs", &format!("// SAFETY: f is sound.\n{block};\n"))).len(), 1);
    assert_eq!(unsafe_uses(&file("a/sys.rs", &format!("// SAFETY: f is sound.\n\n{block};\n"))).len(), 1);
    assert_eq!(unsafe_uses(&file("a/sys.rs", &format!("// SAFETY: g.\ng();\nlet x = {block};\n"))).len(), 1);
    assert_eq!(unsafe_uses(&file("a/sys.rs", &format!("// SAFETY: f.\nlet x =\n    {block};\n"))).len(), 0);
    assert_eq!(unsafe_uses(&file("a/sys.rs", concat!("// un", "safe { } is a word here\n"))).len(), 0);
    none(rust(&tree()).flat_map(unsafe_uses));
}

#[test]
fn the_agent_has_one_way_for_each_task_of_the_system() {
    let other_ways = |file: &SourceFile| -> Vec<String> {
        let product = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let product = SourceFile { path: file.path.clone(), text: product.into() };
        let rules = ONE_WAY.iter().filter(|rule| !rule.allowed_in.iter().any(|end| file.path.ends_with(end)));
        rules.flat_map(|rule| find(&product, rule.words, rule.advice)).collect()
    };
    assert_eq!(other_ways(&file("node/src/a.rs", "fs::rename(new, path)?;\ncommand.output();")).len(), 2);
    assert_eq!(other_ways(&file("node/src/base/replace.rs", "fs::rename(new, path)?;")).len(), 0);
    none(
        rust(&tree())
            .filter(|file| file.path.starts_with("node/src/") && !is_test(&file.path))
            .flat_map(other_ways),
    );
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let wrong = |krate: &str, manifest: &str| -> Vec<String> {
        let may =
            ALLOWED_DEPENDENCIES.iter().find(|(name, _)| *name == krate).map_or(&[][..], |(_, may)| *may);
        let ours = |name: &String| name.as_str() == "stead" || name.starts_with("stead-");
        let wrong = dependencies(manifest).into_iter().filter(|name| {
            if ours(name) {
                !may.contains(&name.as_str())
            } else {
                krate == "proto" && !PROTO_MAY_USE.contains(&name.as_str())
            }
        });
        wrong.map(|name| format!("{krate}/Cargo.toml: {krate} may not depend on {name}")).collect()
    };
    let manifest =
        "[dependencies]\nstead-node.workspace = true\n[target.'cfg(unix)'.dependencies]\ntokio = \"1\"\n";
    assert_eq!(wrong("proto", manifest).len(), 2);
    assert_eq!(wrong("deploy", "[dependencies.stead-node]\nworkspace = true\n").len(), 1);
    assert_eq!(wrong("proto", "[dev-dependencies]\nproptest.workspace = true\n").len(), 0);

    let members = members(&read("Cargo.toml"));
    assert_eq!(members, ALLOWED_DEPENDENCIES.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    none(
        ALLOWED_DEPENDENCIES
            .iter()
            .flat_map(|(krate, _)| wrong(krate, &read(&format!("{krate}/Cargo.toml")))),
    );
}

#[test]
fn proto_can_reach_neither_the_standard_library_nor_unsafe_code() {
    let lib = read("proto/src/lib.rs");
    for attribute in ["#![no_std]", concat!("#![forbid(un", "safe_code)]")] {
        assert!(lib.lines().any(|line| line == attribute), "proto/src/lib.rs: {attribute} is missing");
    }
}

#[test]
fn only_chaos_tests_enables_the_test_features() {
    let switched = |file: &SourceFile| -> Vec<String> {
        if file.path.starts_with("chaos-tests/") {
            return Vec::new();
        }
        let features = [concat!("weak", "en\""), concat!("host", "ile\"")];
        find(file, &features, "only chaos-tests may ask for this feature")
    };
    for feature in [concat!("weak", "en"), concat!("host", "ile")] {
        let manifest = file("cli/Cargo.toml", &format!("stead-proto = {{ features = [\"{feature}\"] }}"));
        assert_eq!(switched(&manifest).len(), 1);
    }
    none(tree().iter().filter(|file| file.path.ends_with("Cargo.toml")).flat_map(switched));
}

#[test]
fn the_top_level_has_only_allowed_entries() {
    let mut surplus = BTreeSet::new();
    for file in tree() {
        let top = file.path.split('/').next().unwrap_or_default().to_owned();
        if !TOP_LEVEL.contains(&top.as_str()) {
            surplus.insert(top);
        }
    }
    none(surplus.into_iter().map(|name| format!("{name}: the top level is fixed; put it into a crate")));
}

/// Finds unsafe code outside `sys.rs`, or without a safety comment directly above it.
fn unsafe_uses(file: &SourceFile) -> Vec<String> {
    let words =
        ["{", "fn ", "impl", "extern", "trait"].map(|next| format!("{} {next}", concat!("un", "safe")));
    let lines: Vec<&str> = file.text.lines().collect();
    let uses = lines.iter().enumerate().filter(|(_, line)| {
        let code = line.split("//").next().unwrap_or_default();
        words.iter().any(|word| code.contains(word))
    });
    let wrong = uses.filter_map(|(at, _)| {
        if file.path.rsplit('/').next() != Some("sys.rs") && !is_test(&file.path) {
            return Some((at, "belongs in a module called sys.rs"));
        }
        let above = lines[..at].iter().rev().map(|line| line.trim());
        let argument = above
            .take_while(|line| {
                line.starts_with("//") || !(line.is_empty() || line.ends_with([';', '{', '}']))
            })
            .any(|line| line.starts_with("// SAFETY: "));
        (!argument).then_some((at, "needs `// SAFETY: ` and the argument right above"))
    });
    wrong.map(|(at, what)| format!("{}:{}: unsafe code {what}", file.path, at + 1)).collect()
}

/// The modules that a file declares with `mod` or a path attribute, each with its crate.
fn modules_named(file: &SourceFile) -> impl Iterator<Item = (&str, &str)> {
    let krate = in_package(&file.path).split('/').next().unwrap_or_default();
    file.text.lines().filter_map(move |line| {
        let by_mod = line.strip_suffix(';').and_then(|line| line.rsplit_once("mod "));
        let by_path = || line.split_once("path = \"")?.1.split_once(".rs\"")?.0.rsplit('/').next();
        Some((krate, by_mod.map(|(_, module)| module).or_else(by_path)?))
    })
}

/// A path that begins with the directory of its package.
fn in_package(path: &str) -> &str {
    let nested = ["chaos-tests/needs/attribute/", "chaos-tests/needs/summary/"];
    let parent = if nested.iter().any(|package| path.starts_with(package)) {
        "chaos-tests/needs/"
    } else {
        "chaos-tests/"
    };
    path.strip_prefix(parent).unwrap_or(path)
}

fn is_test(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("/tests.rs")
}

/// The dependencies in a manifest, without dev-dependencies.
fn dependencies(manifest: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut listing = false;
    for line in manifest.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[') {
            let section = section.trim_end_matches(']');
            listing = section.ends_with("dependencies") && !section.ends_with("dev-dependencies");
            if let Some((kind, name)) = section.rsplit_once('.')
                && kind.ends_with("dependencies")
                && !kind.ends_with("dev-dependencies")
            {
                names.insert(name.to_owned());
            }
        } else if listing && let Some(end) = line.find(['.', ' ', '=']) {
            let name = &line[..end];
            if !name.is_empty() && !name.starts_with('#') {
                names.insert(name.to_owned());
            }
        }
    }
    names
}

/// Each line that has one of the words, with what to do about it.
fn find(file: &SourceFile, words: &[&str], advice: &str) -> Vec<String> {
    let found = file.text.lines().enumerate().filter_map(|(at, line)| {
        let word = words.iter().find(|word| line.contains(**word))?;
        Some(format!("{}:{}: {word}: {advice}", file.path, at + 1))
    });
    found.collect()
}

/// Fails with all violations at once.
fn none(violations: impl Iterator<Item = String>) {
    let violations: Vec<String> = violations.collect();
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

fn rust(tree: &[SourceFile]) -> impl Iterator<Item = &SourceFile> {
    tree.iter().filter(|file| file.path.ends_with(".rs"))
}

fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.to_owned(), text: text.to_owned() }
}

fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or_else(|| panic!("{} is not two levels deep", here.display())).to_owned()
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// All files except build output. Binary files are read as lossy UTF-8.
fn tree() -> Vec<SourceFile> {
    let mut files = BTreeMap::new();
    let mut directories = vec![root()];
    while let Some(directory) = directories.pop() {
        let entries = fs::read_dir(&directory).unwrap_or_else(|e| panic!("{}: {e}", directory.display()));
        for entry in entries {
            let path = entry.unwrap_or_else(|e| panic!("{}: {e}", directory.display())).path();
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
            if matches!(name.as_deref(), Some(".git" | "target")) {
                continue;
            }
            if path.is_dir() {
                directories.push(path);
                continue;
            }
            let bytes = fs::read(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
            let inside = path.strip_prefix(root()).unwrap_or(&path).to_string_lossy().into_owned();
            files.insert(inside, String::from_utf8_lossy(&bytes).into_owned());
        }
    }
    assert!(files.contains_key("Cargo.toml"), "this is not the repository: {}", root().display());
    files.into_iter().map(|(path, text)| SourceFile { path, text }).collect()
}

/// The members of the workspace.
fn members(manifest: &str) -> Vec<String> {
    let list = manifest.split_once("\nmembers = [").and_then(|(_, rest)| rest.split_once(']'));
    let (list, _) = list.unwrap_or_else(|| panic!("Cargo.toml lists no members"));
    list.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

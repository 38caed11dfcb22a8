//! Lists the tests that cannot run on this machine, from the attributes in their source.

use crate::prerequisite::{NAMESPACES, PACKAGES, ROOT, missing};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

/// A test and its prerequisites.
#[derive(Debug, PartialEq, Eq)]
struct Test {
    name: String,
    needs: Vec<String>,
}

/// The tests below `repository` that cannot run, and the commands that change this. Empty if all can.
///
/// # Errors
/// If a source file cannot be read.
pub fn not_run(repository: &Path) -> io::Result<String> {
    let mut tests = Vec::new();
    let mut directories = vec![repository.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.is_dir() && !path.ends_with("target") && !path.ends_with(".git") {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let file = path.strip_prefix(repository).unwrap_or(&path).to_string_lossy();
                tests.extend(declared(&file, &fs::read_to_string(&path)?));
            }
        }
    }
    let needed: BTreeSet<&str> = tests.iter().flat_map(|test| &test.needs).map(String::as_str).collect();
    Ok(table(&tests, &missing(&needed.into_iter().collect::<Vec<_>>())))
}

/// The commands that install the missing programs and run all tests as root.
#[must_use]
pub fn remedies(missing: &[&str]) -> String {
    let packages = PACKAGES.iter().filter(|(program, _)| missing.contains(program));
    let packages: Vec<&str> = packages.map(|(_, packages)| *packages).collect();
    let mut remedies = String::new();
    if !packages.is_empty() {
        remedies += &format!("Install what is missing: sudo apt-get install {}\n", packages.join(" "));
    }
    if missing.contains(&ROOT) || missing.contains(&NAMESPACES) {
        remedies += "Run all tests as root: sudo -E env \"PATH=$PATH\" cargo test --workspace\n";
    }
    remedies
}

fn declared(file: &str, source: &str) -> Vec<Test> {
    let lines: Vec<&str> = source.lines().map(str::trim).collect();
    let tests = lines.iter().enumerate().filter_map(|(at, line)| {
        let needs = line.strip_prefix("#[needs(")?.strip_suffix(")]")?;
        let (name, _) = lines.iter().skip(at).find_map(|line| line.split_once("fn ")?.1.split_once('('))?;
        let needs = needs.split(", ").map(|thing| thing.trim_matches('"').to_owned()).collect();
        Some(Test { name: format!("{file}: {name}"), needs })
    });
    tests.collect()
}

/// Groups the tests by what they miss, and appends the remedies.
fn table(tests: &[Test], missing: &[&str]) -> String {
    let mut groups: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for test in tests {
        let lacks: Vec<&str> =
            test.needs.iter().map(String::as_str).filter(|thing| missing.contains(thing)).collect();
        if !lacks.is_empty() {
            groups.entry(lacks.join(", ")).or_default().insert(&test.name);
        }
    }
    if groups.is_empty() {
        return String::new();
    }
    let mut table = format!("\nNOT RUN: {} tests\n", groups.values().map(BTreeSet::len).sum::<usize>());
    for (lacks, names) in &groups {
        table += &format!("{} need what is missing here: {lacks}\n", names.len());
        names.iter().for_each(|name| table += &format!("    {name}\n"));
    }
    table + &remedies(missing) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_listed_once_by_what_they_miss_with_one_command_for_all() {
        let test = |needs: &str, name: &str| format!("#[needs({needs})]\n#[test]\nasync fn {name}() {{}}\n");
        let source = [
            test(r#""nft""#, "b"),
            test(r#""nft", "ip", "sshd""#, "c"),
            test(r#""nft""#, "a"),
            test("root", "d"),
            test(r#""ip""#, "runs"),
        ];
        let tests = declared("lab.rs", &source.concat());
        let told = "
NOT RUN: 4 tests
2 need what is missing here: nft
    lab.rs: a
    lab.rs: b
1 need what is missing here: nft, sshd
    lab.rs: c
1 need what is missing here: root
    lab.rs: d
Install what is missing: sudo apt-get install nftables openssh-server
Run all tests as root: sudo -E env \"PATH=$PATH\" cargo test --workspace

";
        assert_eq!(table(&tests, &["nft", "root", "sshd"]), told);
        assert_eq!(table(&tests, &[]), "");
    }
}

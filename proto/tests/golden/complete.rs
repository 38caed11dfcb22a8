//! Scans the sources to check that every serialised type has a sample.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::samples;

/// Types whose samples, which are never edited, carry an earlier name.
const SAMPLED_AS: &[(&str, &str)] = &[
    ("Accusation", "Testimony"),
    ("AccusationError", "Disbelief"),
    ("Bucket", "Stretch"),
    ("Channel", "Means"),
    ("EvidenceKind", "Ground"),
    ("FallbackSeen", "RungSeen"),
    ("HostKeyCheck", "Looked"),
    ("IncidentKind", "Matter"),
    ("IncidentText", "Remark"),
    ("LogSummary", "Remains"),
    ("MembershipPolicy", "Charter"),
    ("NodeFault", "Unwell"),
    ("PlanReason", "Ground"),
    ("SettingError", "Complaint"),
    ("StoredIsolation", "Conviction"),
    ("Successor", "Seat"),
    ("ThrottleState", "Posture"),
];

/// Only JSON has these. `stead restore` tests them with a set that an earlier release has written.
const STORED_AS_JSON: [&str; 2] = ["offsite::Set", "offsite::SetPart"];
/// The same for all types of this module. The agent tests them with a stored file.
const JSON_MODULE: &str = "features::restrictions::";

#[test]
fn every_serialised_type_has_a_sample() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let is_json =
        |path: &str| path.starts_with(JSON_MODULE) || STORED_AS_JSON.iter().any(|name| path.ends_with(name));
    let mut types: Vec<String> = sources(&src).iter().flat_map(|file| serialised(&src, file)).collect();
    types.retain(|path| !is_json(path));
    assert!(types.len() > 60, "the search finds too little: {types:?}");
    // A sample keeps its name when its type moves. So there have to be as many samples of each name as there are types.
    let sampled: BTreeSet<String> = samples().iter().filter_map(|sample| type_of(&sample.name)).collect();
    let is_sampled = |path: &String| {
        let is_namesake = |other: &&String| other.rsplit("::").next() == path.rsplit("::").next();
        sampled.iter().filter(is_namesake).count() >= types.iter().filter(is_namesake).count()
    };
    let missing: Vec<&String> = types.iter().filter(|path| !is_sampled(path)).collect();
    assert_eq!(missing, Vec::<&String>::new(), "add samples of these to tests/golden");
}

#[test]
fn no_two_samples_share_a_name() {
    let mut names: Vec<String> = samples().into_iter().map(|sample| sample.name).collect();
    names.sort();
    let twice: Vec<_> = names.windows(2).filter(|pair| pair[0] == pair[1]).collect();
    assert_eq!(twice, Vec::<&[String]>::new());
}

#[test]
fn the_search_sees_derives_of_several_lines_and_full_names_and_no_tests() {
    let text = "#[derive(\n    Clone,\n    Serialize,\n)]\n#[serde(transparent)]\n/// It.\npub struct A(u8);\n\
                #[derive(Clone)]\nenum B {}\n#[derive(Serialize)]\npub(crate) enum C {}\n\
                impl Serialize for D<u8> {\n}\n\
                #[derive(Clone, serde::Serialize)]\nstruct F;\n\
                sentences! {\n    /// Why.\n    pub enum G {}\n}\n\
                #[cfg(test)]\nmod tests {\n    #[derive(Serialize)]\n    struct E;\n}\n";
    assert_eq!(found_in(text), ["A", "C", "F", "D", "G"]);
}

/// `module::Type` of `module::Type::Variant`.
fn type_of(sample: &str) -> Option<String> {
    let (module, rest) = sample.split_at(sample.find(char::is_uppercase)?);
    Some(format!("{module}{}", word(rest)))
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

/// `module::Type` for each serialised type in a file.
fn serialised(src: &Path, file: &Path) -> Vec<String> {
    let module = file.strip_prefix(src).unwrap().with_extension("");
    let module = module.to_str().unwrap().replace('/', "::");
    let text = fs::read_to_string(file).unwrap();
    let path = |name: &String| {
        let earlier = SAMPLED_AS.iter().find(|(now, _)| now == name);
        format!("{module}::{}", earlier.map_or(name.as_str(), |(_, earlier)| earlier))
    };
    found_in(&text).iter().map(path).collect()
}

fn found_in(text: &str) -> Vec<String> {
    let text = text.split("#[cfg(test)]\nmod ").next().unwrap();
    let derived = text.split("#[derive(").skip(1).filter_map(|rest| {
        let (derives, item) = rest.split_once(")]")?;
        let is_serialised = derives.split([',', ' ', '\n', ':']).any(|word| word == "Serialize");
        is_serialised.then(|| declared(item))
    });
    let by_hand = text.split("Serialize for ").skip(1).map(word);
    let codes = text.split("\nsentences! {").skip(1).map(declared);
    // Types in a macro definition have no name.
    derived.chain(by_hand).chain(codes).filter(|name| !name.is_empty()).collect()
}

/// The name of the first struct or enum.
fn declared(item: &str) -> String {
    let line = |line: &&str| !line.trim_start().starts_with(['/', '#']);
    let code: Vec<&str> = item.lines().filter(line).collect();
    let code = code.join("\n");
    let kind =
        code.find("struct ").into_iter().chain(code.find("enum ")).min().expect("a type follows a derive");
    word(code[kind..].split_once(' ').expect("a name follows").1)
}

fn word(text: &str) -> String {
    text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

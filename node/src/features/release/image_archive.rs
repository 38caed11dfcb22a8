//! The archives of `docker save`: makes them the same on each server, and checks which names one would set.
//!
//! The admin signs an image's content, but its archive is only the source's word. `docker load` sets every name that the archive lists,
//! and so could replace an image that is no part of the release.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::Error;

/// Docker's own store reads this one.
const MANIFEST: &str = "manifest.json";
/// The store of containerd reads this one.
const INDEX: &str = "index.json";
const LIST_BYTES_MAX: u64 = 1 << 20;
const NAME_ANNOTATION: &str = "io.containerd.image.name";
/// It has the tag alone, or the whole name.
const TAG_ANNOTATION: &str = "org.opencontainers.image.ref.name";

/// The keys beside the known one.
type Others = BTreeMap<String, IgnoredAny>;

#[derive(Deserialize)]
struct Manifest {
    #[serde(rename = "RepoTags")]
    names: Option<Vec<String>>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
struct Index {
    manifests: Option<Vec<Descriptor>>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
struct Descriptor {
    annotations: Option<BTreeMap<String, String>>,
    #[serde(flatten)]
    others: Others,
}

/// Fails unless the archive sets no other name than `name`.
pub(super) fn check(path: &Path, name: &str) -> Result<(), Error> {
    let mut archive = tar::Archive::new(File::open(path).map_err(Error::at(path))?);
    let (name, mut has_manifest) = (short_form(name), false);
    for entry in archive.entries_with_seek().map_err(Error::at(path))? {
        let entry = entry.map_err(Error::at(path))?;
        let inner = entry.path().map_err(Error::at(path))?.into_owned();
        // In any directory, because a link may lead from there to the top.
        let is_fine = match inner.file_name().and_then(|file| file.to_str()) {
            Some(MANIFEST) => {
                read::<Vec<Manifest>>(entry).is_some_and(|all| all.iter().all(|one| one.sets_only(&name)))
            }
            Some(INDEX) => read::<Index>(entry).is_some_and(|index| index.sets_only(&name)),
            // This would be another way to write one of those names.
            None => entry.header().entry_type().is_dir(),
            Some(_) => true,
        };
        if !is_fine {
            return Err(Error::Foreign);
        }
        has_manifest |= inner == Path::new(MANIFEST);
    }
    // Without a manifest, Docker would take the names from a file of an older format.
    if has_manifest { Ok(()) } else { Err(Error::Foreign) }
}

/// Docker gives some entries the time at which it saves them. The files of the image lie inside the layers, and keep theirs.
pub(super) fn clear_times(path: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    for entry in tar::Archive::new(&file).entries_with_seek()? {
        let entry = entry?;
        let mut header = entry.header().clone();
        header.set_mtime(0);
        header.set_cksum();
        file.write_all_at(header.as_bytes(), entry.raw_header_position())?;
    }
    Ok(())
}

/// For a name without a tag, `docker save` would take all tags.
pub(super) fn with_tag(name: &str) -> String {
    let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if has_tag { name.into() } else { format!("{name}:latest") }
}

impl Manifest {
    fn sets_only(&self, name: &str) -> bool {
        !hides(&self.others, "RepoTags") && self.names.iter().flatten().all(|set| short_form(set) == name)
    }
}

impl Index {
    fn sets_only(&self, name: &str) -> bool {
        !hides(&self.others, "manifests") && self.manifests.iter().flatten().all(|one| one.sets_only(name))
    }
}

impl Descriptor {
    fn sets_only(&self, name: &str) -> bool {
        let annotation = |key| self.annotations.as_ref()?.get(key);
        let is_tag = |set: &String| name.rsplit(':').next() == Some(set) || short_form(set) == name;
        !hides(&self.others, "annotations")
            && annotation(NAME_ANNOTATION).is_none_or(|set| short_form(set) == name)
            && annotation(TAG_ANNOTATION).is_none_or(is_tag)
    }
}

/// Docker reads a key in any case of its letters.
fn hides(others: &Others, key: &str) -> bool {
    others.keys().any(|other| other.to_uppercase() == key.to_uppercase())
}

fn read<T: DeserializeOwned>(entry: tar::Entry<'_, File>) -> Option<T> {
    if !entry.header().entry_type().is_file() || entry.size() > LIST_BYTES_MAX {
        return None;
    }
    serde_json::from_reader(std::io::BufReader::new(entry.take(LIST_BYTES_MAX))).ok()
}

/// `nginx:latest` for `docker.io/library/nginx`.
fn short_form(name: &str) -> String {
    let name = name.strip_prefix("docker.io/").or(name.strip_prefix("index.docker.io/")).unwrap_or(name);
    with_tag(name.strip_prefix("library/").unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: (&str, &str) = (MANIFEST, r#"[{"Config":"c","RepoTags":["shop:latest"],"Layers":[]}]"#);

    #[test]
    fn an_archive_with_only_its_own_name_passes() {
        let index = index_of("docker.io/library/shop:latest");
        assert!(passes(&[("blobs/sha256/00", "layer"), (INDEX, &index), OWN]));
    }

    #[test]
    fn a_second_name_is_refused_wherever_it_is_written() {
        let index = index_of("docker.io/library/postgres:17");
        for other in [
            (MANIFEST, r#"[{"RepoTags":["shop:latest","postgres:17"]}]"#),
            (MANIFEST, r#"[{"RepoTags":["shop:latest"]},{"RepoTags":["shop:stable"]}]"#),
            (MANIFEST, r#"[{"RepoTags":["shop:latest"],"repotags":["postgres:17"]}]"#),
            (MANIFEST, r#"[{"RepoTags":["postgres:17"],"RepoTags":["shop:latest"]}]"#),
            ("link/manifest.json", r#"[{"RepoTags":["postgres:17"]}]"#),
            (INDEX, &index),
        ] {
            assert!(!passes(&[OWN, other]), "{other:?}");
        }
        assert!(!passes(&[("repositories", r#"{"postgres":{"17":"00"}}"#)]));
    }

    #[test]
    fn two_archives_of_one_image_become_the_same() {
        let [earlier, later] = [1, 2].map(|seconds| archive(&[("blobs/sha256/00", "layer"), OWN], seconds));
        for file in [&earlier, &later] {
            clear_times(file.path()).unwrap();
            check(file.path(), "shop").unwrap();
        }
        assert_eq!(std::fs::read(earlier).unwrap(), std::fs::read(later).unwrap());
    }

    fn index_of(name: &str) -> String {
        format!(
            r#"{{"manifests":[{{"annotations":{{"{NAME_ANNOTATION}":"{name}","{TAG_ANNOTATION}":"latest"}}}}]}}"#
        )
    }

    fn passes(files: &[(&str, &str)]) -> bool {
        check(archive(files, 0).path(), "shop").is_ok()
    }

    fn archive(files: &[(&str, &str)], unix_s: u64) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut builder = tar::Builder::new(file.as_file());
        for (path, text) in files {
            let mut header = tar::Header::new_ustar();
            header.set_size(text.len().try_into().unwrap());
            header.set_mtime(unix_s);
            builder.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap();
        file
    }
}

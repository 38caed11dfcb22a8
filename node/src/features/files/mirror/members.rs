//! The names in the archive of a mirror, in their order.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use stead_proto::features::files::FilePath;

use super::manifest::{Entry, Inode, Kind, Manifest};

/// One name in the archive.
pub(super) struct Member<'a> {
    /// Such as `./a/b`.
    pub(super) name: Vec<u8>,
    pub(super) inode: &'a Inode,
    /// Where the manifest has the inode. `None` for the top directory.
    pub(super) source: Option<&'a FilePath>,
    /// The earlier member that has the content.
    pub(super) link_to: Option<Vec<u8>>,
    pub(super) path: Option<&'a FilePath>,
}

/// What is in a directory follows it at once. Otherwise `tar` would set the directory's time too early.
pub(super) fn order_of(first: &FilePath, second: &FilePath) -> Ordering {
    let is_slash = |byte: &u8| *byte == b'/';
    first.as_bytes().split(is_slash).cmp(second.as_bytes().split(is_slash))
}

/// An archive has no socket, and each name of a pipe as a pipe of its own.
pub(super) fn members_of(manifest: &Manifest) -> Vec<Member<'_>> {
    let mut entries = Vec::from_iter(&manifest.entries);
    entries.sort_by(|(first, _), (second, _)| order_of(first, second));
    let linked = manifest.hard_links();
    let mut first_names = BTreeMap::<&FilePath, Vec<u8>>::new();
    let top = Member { name: b".".into(), inode: &manifest.top, source: None, link_to: None, path: None };
    let mut members = vec![top];
    for (path, entry) in entries {
        let source = match entry {
            Entry::Inode(_) => path,
            Entry::HardLink(first) => first,
        };
        let Some(inode) = manifest.inode(source.as_bytes()).filter(|inode| inode.kind != Kind::Socket) else {
            continue;
        };
        let name = [b"./", path.as_bytes()].concat();
        let link_to = first_names.get(source).cloned();
        if link_to.is_none() && linked.contains_key(source) && inode.kind != Kind::Pipe {
            first_names.insert(source, name.clone());
        }
        members.push(Member { name, inode, source: Some(source), link_to, path: Some(path) });
    }
    members
}

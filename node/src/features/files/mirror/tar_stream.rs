//! Writes a pinned snapshot as a tar archive in the pax format, with GNU's records for holes, ACLs and attributes.
//!
//! The program `tar` could only read the directory, which keeps changing.
//!
//! **Invariant.** An unchanged entry gives the same bytes in each archive, so restic stores it once.

use std::io::{self, Write};

use tar::{EntryType, Header};

use super::accounts::Accounts;
use super::manifest::{Inode, Kind, offset_of};
use super::members::{Member, members_of};
use super::offer::Offer;
use super::pin::Pin;
use super::proof;
use crate::base::attributes::{ACCESS_LISTS, ACL_GROUP, ACL_HEADER, ACL_USER};
use crate::features::files::tree::length;

const RECORD_BYTES: usize = 512;
/// The other tags of `linux/posix_acl_xattr.h`.
const ACL_OWNER: u8 = 1;
const ACL_OWNING_GROUP: u8 = 4;
const ACL_MASK: u8 = 16;

/// The records of a pax header.
#[derive(Default)]
struct Records(Vec<u8>);

/// Owners get the names in `accounts`.
pub(super) fn write(offer: &Offer, pin: &Pin, accounts: &Accounts, out: &mut impl Write) -> io::Result<()> {
    let members = members_of(&pin.snapshot.manifest);
    let mut global = Records::default();
    global.add(b"comment", proof::comment(&members).as_bytes());
    global.write(EntryType::XGlobalHeader, out)?;
    for member in &members {
        if let Some(path) = member.path {
            pin.advance_to(path);
        }
        write_member(offer, pin, member, accounts, out)?;
    }
    out.write_all(&[0; 2 * RECORD_BYTES])
}

fn write_member(
    offer: &Offer,
    pin: &Pin,
    member: &Member<'_>,
    accounts: &Accounts,
    out: &mut impl Write,
) -> io::Result<()> {
    let Member { name, inode, link_to, .. } = member;
    let mut records = Records::default();
    let mut header = Header::new_ustar();
    describe_owner_and_time(inode, accounts, &mut records, &mut header);

    let (kind, target) = match (link_to, &inode.kind) {
        (Some(first), _) => (EntryType::Link, Some(first)),
        (None, Kind::SymbolicLink(target)) => (EntryType::Symlink, Some(target)),
        (None, Kind::Directory) => (EntryType::Directory, None),
        (None, Kind::Pipe | Kind::Socket) => (EntryType::Fifo, None),
        (None, Kind::File) => (EntryType::Regular, None),
    };
    header.set_entry_type(kind);
    if let Some(target) = target {
        records.add(b"linkpath", target);
        fill(&mut header.as_old_mut().linkname, target);
    }
    if link_to.is_none() {
        describe_attributes(inode, accounts, &mut records);
    }

    let source = member.source.filter(|_| kind == EntryType::Regular);
    let stored_bytes = if source.is_some() { inode.stored_bytes() } else { 0 };
    let mut map = Vec::new();
    if source.is_some() && stored_bytes < inode.bytes {
        map = sparse_map(inode);
        records.add(b"GNU.sparse.major", b"1");
        records.add(b"GNU.sparse.minor", b"0");
        records.add(b"GNU.sparse.name", name);
        records.add(b"GNU.sparse.realsize", inode.bytes.to_string().as_bytes());
        // A program that does not know the format must not take the map for the file.
        fill(&mut header.as_old_mut().name, &[b"GNUSparseFile.0/", name.as_slice()].concat());
    } else {
        records.add(b"path", name);
        fill(&mut header.as_old_mut().name, name);
    }
    header.set_size(length(&map) + stored_bytes);
    header.set_cksum();
    records.write(EntryType::XHeader, out)?;
    out.write_all(header.as_bytes())?;
    out.write_all(&map)?;

    let Some(source) = source else { return Ok(()) };
    for block in &inode.blocks {
        // Only the last block of a file can need padding.
        out.write_all(&padded(offer.pinned_block(pin, source, inode, *block)?))?;
    }
    Ok(())
}

fn describe_owner_and_time(inode: &Inode, accounts: &Accounts, records: &mut Records, header: &mut Header) {
    header.set_mode(inode.mode);
    header.set_uid(inode.user.into());
    header.set_gid(inode.group.into());
    header.set_mtime(inode.modified_unix_ms() / 1_000);
    if let Some(name) = accounts.user_name(inode.user) {
        records.add(b"uname", name.as_bytes());
    }
    if let Some(name) = accounts.group_name(inode.group) {
        records.add(b"gname", name.as_bytes());
    }
    let (seconds, nanoseconds) = inode.modified;
    let total = i128::from(seconds) * 1_000_000_000 + i128::from(nanoseconds);
    let sign = if total < 0 { "-" } else { "" };
    let time = format!("{sign}{}.{:09}", total.abs() / 1_000_000_000, total.abs() % 1_000_000_000);
    records.add(b"mtime", time.as_bytes());
}

fn describe_attributes(inode: &Inode, accounts: &Accounts, records: &mut Records) {
    let [access, default] = ACCESS_LISTS;
    for (name, value) in &inode.attributes {
        if name == access {
            records.add(b"SCHILY.acl.access", access_list_text(value, accounts).as_bytes());
        } else if name == default {
            records.add(b"SCHILY.acl.default", access_list_text(value, accounts).as_bytes());
        } else {
            let mut key = b"SCHILY.xattr.".to_vec();
            for byte in name {
                match byte {
                    b'%' => key.extend(b"%25"),
                    b'=' => key.extend(b"%3D"),
                    other => key.push(*other),
                }
            }
            records.add(&key, value);
        }
    }
}

/// The long form of acl(5).
fn access_list_text(list: &[u8], accounts: &Accounts) -> String {
    let mut text = String::new();
    for &[tag, _, rights, _, id @ ..] in list.strip_prefix(&ACL_HEADER).unwrap_or_default().as_chunks::<8>().0
    {
        let id = u32::from_le_bytes(id);
        let or_number = |name: Option<&str>| name.map_or_else(|| id.to_string(), String::from);
        let whose = match tag {
            ACL_OWNER => "user:".into(),
            ACL_USER => format!("user:{}", or_number(accounts.user_name(id))),
            ACL_OWNING_GROUP => "group:".into(),
            ACL_GROUP => format!("group:{}", or_number(accounts.group_name(id))),
            ACL_MASK => "mask:".into(),
            _ => "other:".into(),
        };
        let letter = |bit: u8, letter: char| if rights & bit == 0 { '-' } else { letter };
        text.push_str(&format!("{whose}:{}{}{}\n", letter(4, 'r'), letter(2, 'w'), letter(1, 'x')));
    }
    text
}

/// The number of stretches with data, and the offset and length of each. An empty one at the end gives the file its length.
fn sparse_map(inode: &Inode) -> Vec<u8> {
    let mut stretches: Vec<(u64, u64)> = Vec::new();
    for &(number, _) in &inode.blocks {
        match stretches.last_mut() {
            Some((offset, bytes)) if *offset + *bytes == offset_of(number) => {
                *bytes += inode.block_bytes(number)
            }
            Some(_) | None => stretches.push((offset_of(number), inode.block_bytes(number))),
        }
    }
    stretches.push((inode.bytes, 0));
    let mut text = format!("{}\n", stretches.len());
    for (offset, bytes) in stretches {
        text.push_str(&format!("{offset}\n{bytes}\n"));
    }
    padded(text.into_bytes())
}

fn padded(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.resize(bytes.len().next_multiple_of(RECORD_BYTES), 0);
    bytes
}

/// What does not fit is in a pax record.
fn fill(field: &mut [u8], text: &[u8]) {
    for (place, byte) in field.iter_mut().zip(text) {
        *place = *byte;
    }
}

impl Records {
    /// A record begins with its length, which counts its own digits.
    fn add(&mut self, key: &[u8], value: &[u8]) {
        let rest = [b" ", key, b"=", value, b"\n"].concat();
        let mut bytes = rest.len();
        while bytes != rest.len() + bytes.to_string().len() {
            bytes += 1;
        }
        self.0.extend(bytes.to_string().as_bytes());
        self.0.extend(rest);
    }

    fn write(self, kind: EntryType, out: &mut impl Write) -> io::Result<()> {
        let mut header = Header::new_ustar();
        fill(&mut header.as_old_mut().name, b"PaxHeader");
        header.set_entry_type(kind);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(length(&self.0));
        header.set_cksum();
        out.write_all(header.as_bytes())?;
        out.write_all(&padded(self.0))
    }
}

//! Reads and writes single entries of a mirror.
//!
//! **Invariant.** This runs as root, in a directory that the application can change at any time. So the kernel resolves each path
//! beneath the top directory, without links and mount points (openat2(2)), and all else works on what is open.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use rustix::fs::{
    self as sys, AtFlags, FallocateFlags, Gid, Mode, OFlags, ResolveFlags, SeekFrom, Timespec, Timestamps,
    Uid,
};
use rustix::io::Errno;

use super::manifest::{BLOCK_BYTES, Block, Hash, Inode, Kind, PRIVILEGED_BITS, offset_of};
use crate::base::attributes::{self, CAPABILITIES};
use crate::base::no_follow::{is_absent, path_of};

static ZEROS: [u8; 64 << 10] = [0; _];

/// The inode and the device.
pub(super) type Key = (u64, u64);

/// What a look at an entry finds, apart from its blocks.
pub(super) struct Described {
    pub(super) inode: Inode,
    /// Whether it has setuid, setgid or capabilities, which `inode` lacks.
    pub(super) is_privileged: bool,
}

/// `None` if nothing of that kind is there. An empty path is the directory itself.
pub(super) fn open(top: &File, path: &[u8], flags: OFlags) -> io::Result<Option<File>> {
    let quietly =
        if flags == OFlags::PATH { flags } else { OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::NOATIME };
    let flags = flags | quietly | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    match sys::openat2(top, if path.is_empty() { b"." } else { path }, flags, Mode::empty(), resolve) {
        Ok(file) => Ok(Some(file.into())),
        Err(Errno::NOSYS) => Err(io::Error::other("a mirror needs Linux 5.6 or later")),
        Err(error) if is_absent(&error.into()) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn open_existing(top: &File, path: &[u8], flags: OFlags) -> io::Result<File> {
    open(top, path, flags)?.ok_or_else(|| at(path, &io::ErrorKind::NotFound.into()))
}

pub(super) fn key_of(entry: &Metadata) -> Key {
    (entry.ino(), entry.dev())
}

/// The error with the path. Visitors choose names, so it is quoted.
pub(super) fn at(path: &[u8], error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("{:?}: {}", String::from_utf8_lossy(path), crate::base::disk::explain(error)),
    )
}

pub(super) fn as_path(path: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(path))
}

/// `None` for a device.
pub(super) fn describe(file: &File, found: &Metadata) -> io::Result<Option<Described>> {
    let kind = match found.file_type() {
        kind if kind.is_file() => Kind::File,
        kind if kind.is_dir() => Kind::Directory,
        kind if kind.is_symlink() => Kind::SymbolicLink(sys::readlinkat(file, "", Vec::new())?.into_bytes()),
        kind if kind.is_fifo() => Kind::Pipe,
        kind if kind.is_socket() => Kind::Socket,
        _ => return Ok(None),
    };
    let mut attributes = if found.is_symlink() { BTreeMap::new() } else { attributes::read(file)? };
    let has_capabilities = attributes.remove(CAPABILITIES).is_some();
    let privileges = if found.is_dir() { 0 } else { found.mode() & PRIVILEGED_BITS };
    let inode = Inode {
        kind,
        mode: found.mode() & 0o7777 & !privileges,
        user: found.uid(),
        group: found.gid(),
        modified: (found.mtime(), found.mtime_nsec()),
        attributes,
        bytes: if found.is_file() { found.len() } else { 0 },
        blocks: Vec::new(),
    };
    Ok(Some(Described { inode, is_privileged: privileges != 0 || has_capabilities }))
}

/// Gives an entry all of `inode` but its content. It may be open with `O_PATH`, unless it is a file or a directory.
pub(super) fn set_metadata(file: &File, inode: &Inode) -> io::Result<()> {
    let (user, group) = (Uid::from_raw(inode.user), Gid::from_raw(inode.group));
    sys::chownat(file, "", Some(user), Some(group), AtFlags::EMPTY_PATH)?;
    if !matches!(inode.kind, Kind::SymbolicLink(_)) {
        attributes::replace(file, &inode.attributes)?;
    }
    let (mode, (tv_sec, tv_nsec)) = (Mode::from_raw_mode(inode.mode), inode.modified);
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: sys::UTIME_OMIT },
        last_modification: Timespec { tv_sec, tv_nsec },
    };
    match inode.kind {
        Kind::File | Kind::Directory => return Ok(sys::fchmod(file, mode).and(sys::futimens(file, &times))?),
        Kind::Pipe | Kind::Socket => sys::chmod(path_of(file), mode)?,
        Kind::SymbolicLink(_) => {}
    }
    // That path leads to a symbolic link itself, and not to its target.
    Ok(sys::utimensat(sys::CWD, path_of(file), &times, AtFlags::empty())?)
}

/// Passes on each block that is no hole. The range must begin where a block does.
pub(super) fn read_blocks(
    file: &File,
    range: Range<u64>,
    mut take: impl FnMut(Block, &[u8]),
) -> io::Result<()> {
    let (mut data, Range { start: mut offset, end: bytes }) = (Vec::new(), range);
    while offset < bytes {
        let number = u32::try_from(offset / BLOCK_BYTES).map_err(|_| io::ErrorKind::FileTooLarge)?;
        read_at(file, offset, (bytes - offset).min(BLOCK_BYTES), &mut data)?;
        offset += BLOCK_BYTES;
        if !ZEROS.starts_with(&data) {
            take((number, Hash::of(&data)), &data);
            continue;
        }
        match sys::seek(file, SeekFrom::Data(offset)) {
            Ok(next) => offset = next - next % BLOCK_BYTES,
            Err(Errno::NXIO) => break,
            Err(_) => {}
        }
    }
    Ok(())
}

/// `None` unless the file has this very block, of so many bytes.
pub(super) fn read_block(top: &File, path: &[u8], (number, hash): Block, bytes: u64) -> Option<Vec<u8>> {
    read_unchecked(top, path, number, bytes).filter(|data| Hash::of(data) == hash)
}

/// What the file has in the place of this block.
pub(super) fn read_unchecked(top: &File, path: &[u8], number: u32, bytes: u64) -> Option<Vec<u8>> {
    let (file, mut data) = (open(top, path, OFlags::RDONLY).ok()??, Vec::new());
    read_at(&file, offset_of(number), bytes.min(BLOCK_BYTES), &mut data).ok()?;
    Some(data)
}

/// The file must have its final length.
pub(super) fn make_hole(file: &File, inode: &Inode, number: u32) -> io::Result<()> {
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    if sys::fallocate(file, hole, offset_of(number), BLOCK_BYTES).is_ok() {
        return Ok(());
    }
    let bytes = inode.block_bytes(number).try_into().map_err(io::Error::other)?;
    file.write_all_at(&vec![0; bytes], offset_of(number))
}

/// Fewer bytes only at the end of the file.
fn read_at(file: &File, offset: u64, bytes: u64, data: &mut Vec<u8>) -> io::Result<()> {
    data.resize(bytes.try_into().map_err(io::Error::other)?, 0);
    let mut filled = 0;
    while let Some(rest) = data.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + u64::try_from(filled).map_err(io::Error::other)?)? {
            0 => break,
            read => filled += read,
        }
    }
    data.truncate(filled);
    Ok(())
}

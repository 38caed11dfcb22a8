//! Reads and writes extended attributes (xattr(7)).

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use rustix::buffer::spare_capacity;
use rustix::fs::{self as sys, XattrFlags};
use rustix::io::Errno;

use super::no_follow::path_of;

/// Linux's limit for a list of attributes, and for a value.
pub(crate) const BYTES_MAX: usize = 64 << 10;
/// The attributes with ACLs (acl(5)).
pub(crate) const ACCESS_LISTS: [&[u8]; 2] = [b"system.posix_acl_access", b"system.posix_acl_default"];
/// An ACL has this header, and then entries with a tag, permissions and an id (`linux/posix_acl_xattr.h`).
pub(crate) const ACL_HEADER: [u8; 4] = [2, 0, 0, 0];
pub(crate) const ACL_USER: u8 = 2;
pub(crate) const ACL_GROUP: u8 = 8;
pub(crate) const CAPABILITIES: &[u8] = b"security.capability";

/// Values by name.
pub(crate) type Attributes = BTreeMap<Vec<u8>, Vec<u8>>;

/// The others give privileges, or belong to the server's own policy.
pub(crate) fn is_of_application(name: &[u8]) -> bool {
    name.starts_with(b"user.") || ACCESS_LISTS.contains(&name)
}

/// An admin signs a release, so that may also give privileges.
pub(crate) fn is_of_release(name: &[u8]) -> bool {
    name == CAPABILITIES || is_of_application(name)
}

/// Whether [`read`] would find one. A link is not followed.
pub(crate) fn has_any(path: &Path) -> bool {
    let Ok(bytes @ 1..) = sys::llistxattr_query(path) else { return false };
    let mut list = Vec::with_capacity(bytes);
    sys::llistxattr(path, spare_capacity(&mut list)).is_ok()
        && list.split(|byte| *byte == 0).any(is_of_release)
}

/// The capabilities, and the attributes [of the application](is_of_application).
pub(crate) fn read(file: &File) -> io::Result<Attributes> {
    let mut all = Attributes::new();
    for name in names(file)?.into_iter().filter(|name| is_of_release(name)) {
        let mut value = Vec::with_capacity(BYTES_MAX);
        match sys::getxattr(path_of(file), name.as_slice(), spare_capacity(&mut value)) {
            Ok(_) => drop(all.insert(name, value.as_slice().into())),
            Err(Errno::NODATA) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(all)
}

/// Removes the application's other attributes, such as the ACLs that a new entry inherits from its directory.
pub(crate) fn replace(file: &File, wanted: &Attributes) -> io::Result<()> {
    for name in names(file)? {
        if is_of_application(&name) && !wanted.contains_key(&name) {
            sys::removexattr(path_of(file), name)?;
        }
    }
    for (name, value) in wanted {
        sys::setxattr(path_of(file), name.as_slice(), value, XattrFlags::empty())?;
    }
    Ok(())
}

fn names(file: &File) -> io::Result<Vec<Vec<u8>>> {
    // Most files have none, and this is quicker than a path in /proc.
    if sys::flistxattr_query(file) == Ok(0) {
        return Ok(Vec::new());
    }
    let mut list = Vec::with_capacity(BYTES_MAX);
    match sys::listxattr(path_of(file), spare_capacity(&mut list)) {
        Ok(_) | Err(Errno::NOTSUP) => {
            Ok(list.split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(Vec::from).collect())
        }
        Err(error) => Err(error.into()),
    }
}

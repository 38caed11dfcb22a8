//! The names of extended attributes (xattr(7)).

use std::path::Path;

use rustix::buffer::spare_capacity;
use rustix::fs::llistxattr;

/// Linux's limit for a list of attributes, and for a value.
pub(crate) const BYTES_MAX: usize = 64 << 10;
/// The attributes with ACLs (acl(5)).
pub(crate) const ACCESS_LISTS: [&[u8]; 2] = [b"system.posix_acl_access", b"system.posix_acl_default"];
pub(crate) const CAPABILITIES: &[u8] = b"security.capability";

/// The others give privileges, or belong to the server's own policy.
pub(crate) fn is_of_application(name: &[u8]) -> bool {
    name.starts_with(b"user.") || ACCESS_LISTS.contains(&name)
}

/// Whether an entry has capabilities, or an attribute [of the application](is_of_application). A link is not followed.
pub(crate) fn has_any(path: &Path) -> bool {
    let Ok(bytes @ 1..) = llistxattr(path, &mut [0_u8; 0]) else { return false };
    let mut list = Vec::with_capacity(bytes);
    llistxattr(path, spare_capacity(&mut list)).is_ok()
        && list.split(|byte| *byte == 0).any(|name| name == CAPABILITIES || is_of_application(name))
}

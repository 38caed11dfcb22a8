//! The one system call that neither the standard library nor rustix has.
#![allow(unsafe_code)]

/// Registers `call` to run at normal process exit.
pub(crate) fn at_exit(call: extern "C" fn()) {
    // SAFETY: atexit(3) keeps nothing but the address of a function, which lasts as long as the process.
    let kept = unsafe { libc::atexit(call) };
    assert_eq!(kept, 0, "atexit has room for 32 functions at least");
}

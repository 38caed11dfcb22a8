//! Replaces both sources of randomness, which would make hash maps and the runtime nondeterministic.
//!
//! **Invariant.** These definitions override libc's in this binary only. All other system calls pass through
//! unchanged.
#![allow(unsafe_code, clippy::as_conversions, reason = "the C library's interface")]

use libc::{c_long, c_uint, c_void, size_t, ssize_t};
use std::sync::atomic::{AtomicU64, Ordering};
use stead_sim::rng::Rng;

static STATE: AtomicU64 = AtomicU64::new(0);

pub(crate) fn seed(seed: u64) {
    STATE.store(seed, Ordering::Relaxed);
}

/// All threads share one sequence.
fn next() -> u64 {
    Rng::new(STATE.fetch_add(Rng::STEP, Ordering::Relaxed)).bits()
}

/// Overrides `getrandom(3)`, which the standard library calls.
#[unsafe(no_mangle)]
extern "C" fn getrandom(buffer: *mut c_void, length: size_t, _flags: c_uint) -> ssize_t {
    for at in 0..length {
        // SAFETY: the caller gives a buffer of `length` bytes, and `at` is below that.
        unsafe { buffer.cast::<u8>().add(at).write(next() as u8) };
    }
    length as ssize_t
}

/// Overrides `syscall(2)`, which the `getrandom` crate calls.
#[unsafe(no_mangle)]
extern "C" fn syscall(
    number: c_long,
    a: c_long,
    b: c_long,
    c: c_long,
    d: c_long,
    e: c_long,
    f: c_long,
) -> c_long {
    if number == libc::SYS_getrandom {
        return getrandom(a as *mut c_void, b as size_t, c as c_uint) as c_long;
    }
    let result = raw(number, [a, b, c, d, e, f]);
    if (-4_095..0).contains(&result) {
        // SAFETY: the location of errno is always valid for the calling thread.
        unsafe { *libc::__errno_location() = -result as i32 };
        return -1;
    }
    result
}

#[cfg(target_arch = "x86_64")]
fn raw(number: c_long, [a, b, c, d, e, f]: [c_long; 6]) -> c_long {
    let result;
    // SAFETY: the kernel's calling convention for x86-64; what the call does is its caller's concern.
    unsafe {
        std::arch::asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d, in("r8") e, in("r9") f,
            lateout("rcx") _, lateout("r11") _,
            options(nostack),
        );
    }
    result
}

#[cfg(target_arch = "aarch64")]
fn raw(number: c_long, [a, b, c, d, e, f]: [c_long; 6]) -> c_long {
    let result;
    // SAFETY: the kernel's calling convention for AArch64; what the call does is its caller's concern.
    unsafe {
        std::arch::asm!(
            "svc 0",
            in("x8") number,
            inlateout("x0") a => result,
            in("x1") b, in("x2") c, in("x3") d, in("x4") e, in("x5") f,
            options(nostack),
        );
    }
    result
}

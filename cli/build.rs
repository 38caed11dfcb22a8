//! Strips the released program, which `strip` in a profile does not do where its package has a profile of its own
//! (cargo 1.100).

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux")
    {
        println!("cargo::rustc-link-arg-bins=-Wl,--strip-all");
    }
}

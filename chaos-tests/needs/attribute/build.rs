//! The attribute looks at this machine while tests are compiled. So they are compiled again when the answer may have changed.

use stead_test_needs::{ALL, WITHOUT_ROOT, program_directories};

fn main() {
    println!("cargo::rerun-if-env-changed={ALL}");
    println!("cargo::rerun-if-env-changed={WITHOUT_ROOT}");
    if std::env::var_os(ALL).is_some() {
        return;
    }
    println!("cargo::rerun-if-env-changed=PATH");
    println!("cargo::rerun-if-env-changed=USER");
    for directory in
        program_directories().iter().filter(|directory| directory.is_absolute() && directory.is_dir())
    {
        println!("cargo::rerun-if-changed={}", directory.display());
    }
}

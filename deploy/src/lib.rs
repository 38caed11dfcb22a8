//! Installs a mesh on servers over SSH, or in network namespaces of this machine.

#[cfg(all(target_os = "linux", feature = "lab"))]
pub mod lab;
pub mod servers;
#[cfg(all(target_os = "linux", feature = "lab"))]
mod sys;

//! Redirects an address's ports to the holding page with a BPF socket lookup (`steer.bpf.c`, Linux 5.9).
//!
//! **Invariant.** Dropping a [`Steering`] releases the ports at once by clearing the map. Closing the link is
//! not enough, since a child process briefly holds a copy of its descriptor while it starts. If the agent
//! dies, the program is detached.

use crate::kernel::KernelError;
use aya::EbpfLoader;
use aya::maps::{HashMap, SockMap};
use aya::programs::SkLookup;
use std::error::Error;
use std::fs::File;
use std::net::{IpAddr, TcpListener};

/// The compiled `steer.bpf.c`.
static OBJECT: &[u8] = aya::include_bytes_aligned!("steer.bpf.o");

/// What `steer.bpf.c` does with a port.
#[derive(Debug, Clone, Copy)]
pub(super) enum PortAction {
    Steer,
    Refuse,
}

/// The program in the kernel, and all that it needs to stay there.
#[derive(Debug)]
pub(super) struct Steering {
    object: aya::Ebpf,
    ports: Vec<u16>,
}

impl Drop for Steering {
    fn drop(&mut self) {
        let Some(Ok(mut actions)) = self.object.map_mut("PORTS").map(HashMap::<_, u32, u32>::try_from) else {
            return;
        };
        for port in &self.ports {
            if let Err(error) = actions.remove(&u32::from(*port)) {
                tracing::warn!(port, %error, "cannot stop redirecting a port to the error page; this may last until the agent stops");
            }
        }
    }
}

impl Steering {
    /// Redirects new connections to `address` in `namespace` to `listener` (same family), or refuses them.
    /// Errors are plain text because the caller has a fallback.
    pub(super) fn attach(
        address: IpAddr,
        ports: &[(u16, PortAction)],
        listener: &TcpListener,
        namespace: &File,
    ) -> Result<Self, KernelError> {
        match load(address, ports, listener, namespace) {
            Ok(object) => Ok(Self { object, ports: ports.iter().map(|(port, _)| *port).collect() }),
            Err(error) => Err(KernelError::Bpf(error)),
        }
    }
}

fn load(
    address: IpAddr,
    ports: &[(u16, PortAction)],
    listener: &TcpListener,
    namespace: &File,
) -> Result<aya::Ebpf, Box<dyn Error + Send + Sync>> {
    let address = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    };
    let mut object = EbpfLoader::new().override_global("ADDRESS", &address, true).load(OBJECT)?;
    let mut sockets: SockMap<_> = object.map_mut("LISTENER").ok_or("no map LISTENER")?.try_into()?;
    sockets.set(0, listener, 0)?;
    let mut actions: HashMap<_, u32, u32> = object.map_mut("PORTS").ok_or("no map PORTS")?.try_into()?;
    for (port, action) in ports {
        let action = match action {
            PortAction::Steer => 1_u32,
            PortAction::Refuse => 2,
        };
        actions.insert(&u32::from(*port), &action, 0)?;
    }
    let program: &mut SkLookup = object.program_mut("steer").ok_or("no program steer")?.try_into()?;
    program.load()?;
    program.attach(namespace)?;
    Ok(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;
    use stead_test_attribute::needs;

    #[needs("clang-14")]
    #[test]
    fn the_committed_object_is_what_the_source_compiles_to() {
        let directory = tempfile::tempdir().unwrap();
        let rebuilt = directory.path().join("steer.bpf.o");
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/src/holding/build");
        let status = Command::new(script).arg(&rebuilt).status().unwrap();
        assert!(status.success(), "{script} needs clang-14, llvm-14 and libbpf-dev");
        assert!(
            std::fs::read(&rebuilt).unwrap() == OBJECT,
            "run node/src/holding/build and commit its object"
        );
    }
}

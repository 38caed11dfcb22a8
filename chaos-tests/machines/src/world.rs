//! The machines of one scenario, and the router between them. The router is the enclosure's own network.

use crate::enclosure::Enclosure;
use crate::host::{bash, output_of};
use crate::image::{Image, Images};
use crate::machine::{Machine, Shell};
use crate::program::Program;
use anyhow::Context as _;

/// The operator's machine. It is the first, so it has the address 10.90.1.2, and it is the resolver of all.
pub(crate) const LAPTOP: &str = "laptop";

/// The router would otherwise answer for a machine without power, and that is silent.
const ROUTE: &str = r#"
    ip link set lo up
    sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
    nft 'add table inet router; add chain inet router out { type filter hook output priority 0; }
        add rule inet router out icmp type destination-unreachable icmp code host-unreachable drop
        add rule inet router out icmpv6 type destination-unreachable icmpv6 code addr-unreachable drop'
    ssh-keygen -q -t ed25519 -N '' -f "$WORLD/key""#;

/// Gives the copy of an image its own identity, and the operator access to it.
const INSTALL: &str = r#"
    rm -rf --one-file-system "$ROOT"
    cp -a "$IMAGE" "$ROOT"
    cd "$ROOT"
    echo "$NAME" > etc/hostname
    tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
    printf '127.0.0.1 localhost\n::1 localhost\n127.0.1.1 %s\n' "$NAME" > etc/hosts
    echo 'nameserver 10.90.1.2' > etc/resolv.conf
    rm -f etc/apt/sources.list.d/* var/lib/apt/lists/*_* etc/ssh/ssh_host_*
    echo 'deb [trusted=yes] file:/srv/packages ./' > etc/apt/sources.list
    ssh-keygen -A -f "$ROOT"
    install -d -m 700 root/.ssh
    cp "$WORLD/key.pub" root/.ssh/authorized_keys
    cd "$WORLD/laptop"
    cp -p "$WORLD/key" root/.ssh/id_ed25519
    [ "$N" = 1 ] || sed -i -e "\$a 10.90.$N.2 $NAME" -e "/ $NAME\$/d" etc/hosts
    echo "$NAME,10.90.$N.2 $(cat "$ROOT/etc/ssh/ssh_host_ed25519_key.pub")" >> root/.ssh/known_hosts"#;

#[derive(Debug)]
pub(crate) struct World {
    enclosure: Enclosure,
    pub(crate) images: Images,
    pub(crate) program: Program,
    machines: Vec<Machine>,
}

impl World {
    pub(crate) fn new(enclosure: Enclosure, images: Images, program: Program) -> anyhow::Result<Self> {
        output_of(bash(ROUTE).env("WORLD", &enclosure.directory))?;
        Ok(Self { enclosure, images, program, machines: Vec::new() })
    }

    /// Boots a new machine. The first must be [`LAPTOP`].
    pub(crate) fn add(&mut self, name: &'static str, image: &Image) -> anyhow::Result<Shell> {
        let machine = self.install(name, image)?;
        machine.boot()?;
        println!("booted {name} at {}", machine.address());
        machine.shell()
    }

    /// A new machine that is still switched off. It takes the name of an earlier one that has lost power, but not its address.
    pub(crate) fn install(&mut self, name: &'static str, image: &Image) -> anyhow::Result<&mut Machine> {
        let Enclosure { directory, control_group } = &self.enclosure;
        let number = self.machines.last().map_or(1, |newest| newest.number + 1);
        self.machines.retain(|machine| machine.name != name);
        let machine = Machine::new(name, number, directory.join(name), control_group);
        output_of(machine.script(INSTALL).env("IMAGE", self.images.root(image)).env("WORLD", directory))
            .with_context(|| format!("cannot install {name}"))?;
        self.machines.push(machine);
        self.machine(name)
    }

    pub(crate) fn machine(&mut self, name: &str) -> anyhow::Result<&mut Machine> {
        self.machines
            .iter_mut()
            .find(|machine| machine.name == name)
            .with_context(|| format!("there is no machine {name}"))
    }

    /// Writes a file that outlasts the machines.
    pub(crate) fn keep_file(&self, name: &str, content: &str) -> anyhow::Result<()> {
        let path = self.enclosure.directory.with_file_name(name);
        std::fs::write(&path, content)?;
        println!("wrote {}", path.display());
        Ok(())
    }

    /// Prints the mesh's status and the end of each agent's log, as far as they can be had.
    pub(crate) fn print_logs(&self) {
        for machine in &self.machines {
            let script = match machine.name {
                LAPTOP => "stead status --all 2>&1 || true",
                _ => "journalctl --unit stead --lines 25 --no-pager --output cat",
            };
            let log = machine.shell().and_then(|shell| shell.run(script));
            println!("--- {}\n{}", machine.name, log.unwrap_or_else(|error| format!("{error:#}")));
        }
    }
}

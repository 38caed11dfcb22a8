//! A machine with 512 MiB that boots the kernel of its own image. QEMU emulates it in software, so it needs no KVM, and is slow.
//!
//! It has no [`crate::machine::Shell`]: the laptop reaches it by ssh.

use crate::host::output_of;
use crate::machine::Machine;
use anyhow::ensure;

/// The modules are loaded at the boot, because under emulation that would exceed the agent's deadline for `nft`.
/// The kernel's mitigations guard against flaws of real processors, and make each emulated system call flush QEMU's TLB.
const BOOT: &str = r#"
    printf 'auto eth0\niface eth0 inet static\n  address 10.90.%s.2/24\n  gateway 10.90.%s.1\n' "$N" "$N" > "$ROOT/etc/network/interfaces"
    echo '/dev/vda / ext4 defaults 0 0' > "$ROOT/etc/fstab"
    printf '%s\n' nf_tables nft_ct nft_limit nft_reject_inet nft_socket nft_tproxy nft_synproxy sch_ingress cls_bpf > "$ROOT/etc/modules"
    mkfs.ext4 -q -d "$ROOT" "$ROOT.disk" 8G
    ip link del "p$N" 2> /dev/null || true
    ip tuntap add "p$N" mode tap
    ip addr add "10.90.$N.1/24" dev "p$N"
    ip link set "p$N" up
    qemu-system-x86_64 -daemonize -display none -accel tcg -cpu Nehalem -smp 2 -m 512 -serial "file:$ROOT.console" \
        -kernel "$ROOT/vmlinuz" -initrd "$ROOT/initrd.img" -append 'root=/dev/vda rw console=ttyS0 net.ifnames=0 mitigations=off quiet' \
        -drive "file=$ROOT.disk,format=raw,if=virtio,cache=unsafe" -device virtio-rng-pci \
        -nic "tap,ifname=p$N,script=no,downscript=no,model=virtio-net-pci""#;

/// Switches the machine on, and returns at once. It runs until its enclosure ends.
pub(crate) fn boot(machine: &Machine) -> anyhow::Result<()> {
    ensure!(cfg!(target_arch = "x86_64"), "a virtual machine needs an x86-64 host, whose programs it runs");
    output_of(&mut machine.script(BOOT)).map(drop)
}

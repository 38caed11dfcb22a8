//! What a server remembers about restrictions.
//!
//! One that refuses something in another's place also has [`DIRECTORY`], and a unit that loads the table from there before the network is up. Both
//! work without stead, and stay when it is removed.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_proto::features::restrictions::accounts::{Accounts, Revocation};
use stead_proto::features::restrictions::outside::Outside;
use stead_proto::features::restrictions::{Operator, Restrictions};
use stead_proto::id::Digest;

use super::{Error, json, run};
use crate::base::disk::read_json;
use crate::base::replace;

/// That of an agent which `stead deploy` has installed.
pub(super) const DATA_DIR: &str = "/var/lib/stead";
const FILE: &str = "restrictions.json";
const DIRECTORY: &str = "/var/lib/stead-restrictions";
pub(super) const SCRIPT: &str = "/var/lib/stead-restrictions/ports.nft";
/// Where `systemctl set-property` writes, so no directory of the operator changes.
const UNITS: &str = "/etc/systemd/system.control";
const UNIT: &str = "stead-restrictions.service";

/// What an agent takes over from `stead protect`, or from an earlier mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Lasting {
    pub(super) restrictions: Restrictions,
    pub(super) outside: Outside,
    pub(super) operator: Option<Operator>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Store {
    pub(super) lasting: Lasting,
    /// Whether the first server has asked its peers what an earlier one refused.
    pub(super) has_inherited: bool,
    /// Whether the accounts were compared with those of the first server, which happens once.
    pub(super) has_compared_accounts: bool,
    /// Whether [`SCRIPT`] and the drop-in for sshd were written. If the operator deletes one on the first server, it forgets what it has inherited.
    pub(super) has_script: bool,
    pub(super) has_drop_in: bool,
    /// This server's, as they were at the last look.
    pub(super) accounts: Option<Accounts>,
    /// This server's, the oldest first.
    pub(super) revocations: Vec<Revocation>,
    /// Those of peers that need nothing more.
    pub(super) settled: Vec<Revocation>,
    /// What stead has made of items of the baseline.
    pub(super) own_changes: Vec<(String, Option<Digest>)>,
}

/// What a server in this one's place has to refuse; `None` if this one has learned nothing.
#[must_use]
pub fn for_successor() -> Option<Restrictions> {
    let Lasting { restrictions, outside, .. } = Store::load(Path::new(DATA_DIR)).lasting;
    (restrictions != Restrictions::default())
        .then(|| restrictions.with_filtered_ports_closed(&outside).inherited())
}

impl Store {
    pub(super) fn load(data_dir: &Path) -> Self {
        read_json(&data_dir.join(FILE))
            .unwrap_or_else(|| Self { lasting: Lasting::load(), ..Self::default() })
    }

    pub(super) fn save(&self, data_dir: &Path) -> Result<(), Error> {
        write(&data_dir.join(FILE), &json(self))?;
        if self.has_script || self.has_drop_in || Path::new(DIRECTORY).exists() {
            self.lasting.save()
        } else {
            Ok(())
        }
    }
}

impl Lasting {
    pub(super) fn load() -> Self {
        read_json(&Path::new(DIRECTORY).join(FILE)).unwrap_or_default()
    }

    pub(super) fn save(&self) -> Result<(), Error> {
        write(&Path::new(DIRECTORY).join(FILE), &json(self))
    }
}

/// An empty script removes the file.
pub(super) fn save_script(script: &str) -> Result<(), Error> {
    if std::fs::read_to_string(SCRIPT).unwrap_or_default() == script {
        return Ok(());
    }
    if script.is_empty() {
        return std::fs::remove_file(SCRIPT).map_err(Error::of(format!("delete {SCRIPT}")));
    }
    write(Path::new(SCRIPT), script)
}

pub(super) fn is_loaded_at_boot() -> bool {
    link_to_unit().exists()
}

/// Blocks.
pub(super) fn load_at_boot() -> Result<(), Error> {
    let unit = format!(
        "# By stead. To open the ports again, delete {SCRIPT} and reboot.
[Unit]
Description=Refuse the connections that the site's first server refuses
DefaultDependencies=no
RequiresMountsFor={DIRECTORY}
After=nftables.service
ReloadPropagatedFrom=nftables.service
Wants=network-pre.target
Before=network-pre.target
ConditionPathExists={SCRIPT}

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=nft -f {SCRIPT}
ExecReload=nft -f {SCRIPT}
"
    );
    let (path, link) = (Path::new(UNITS).join(UNIT), link_to_unit());
    let install = || {
        DirBuilder::new().recursive(true).mode(0o755).create(link.with_file_name(""))?;
        replace::file(&path, 0o644, unit.as_bytes())?;
        replace::link(&link, &path)
    };
    install().map_err(Error::of(format!("write {}", path.display())))?;
    run("systemctl", &["daemon-reload"], "")?;
    run("systemctl", &["start", UNIT], "").map(drop)
}

fn link_to_unit() -> PathBuf {
    Path::new(UNITS).join("multi-user.target.wants").join(UNIT)
}

fn write(path: &Path, text: &str) -> Result<(), Error> {
    replace::private_file(path, text.as_bytes()).map_err(Error::of(format!("write {}", path.display())))
}

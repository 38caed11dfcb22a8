//! What happens on any server, and must cause no alarm.

use anyhow::ensure;
use stead_proto::admin::Status;
use stead_proto::incident::IncidentKind;

use super::{HostLab, succeeded};

/// Each is a name and a script.
pub const WITHOUT_NETWORK: [(&str, &str); 6] = [
    ("a new user", "useradd --create-home --shell /bin/bash newcomer"),
    (
        "100,000 files in a home directory",
        "cd ~newcomer; seq 100000 | xargs touch; find . -name '[0-9]*' -delete",
    ),
    (
        "`authorized_keys` written again, 20 times",
        "cd ~/.ssh; keys=$(cat authorized_keys); for n in $(seq 20); do printf '# %s\\n%s\\n' $n \"$keys\" > authorized_keys; sleep 0.1; done",
    ),
    ("a packaged unit disabled and enabled", "systemctl --root=/ disable ssh; systemctl --root=/ enable ssh"),
    ("a removed user", "userdel --remove newcomer"),
    (
        "a package that is installed and upgraded",
        r##"mkdir -p /run/p/DEBIAN /run/p/etc/cron.d /run/p/lib/systemd/system; cd /run/p
        echo /etc/cron.d/sample > DEBIAN/conffiles
        for version in 1 2; do
            printf '%s\n' 'Package: sample' "Version: $version" 'Architecture: all' 'Maintainer: me' 'Description: sample' > DEBIAN/control
            echo "# $version" | tee etc/cron.d/sample > lib/systemd/system/sample.service
            md5sum lib/systemd/system/sample.service > DEBIAN/md5sums
            printf '%s\n' '#!/bin/sh' "sleep 1; echo '# $version' >> /etc/pam.d/common-session" > DEBIAN/postinst
            chmod 755 DEBIAN DEBIAN/postinst; dpkg-deb --build . /run/p.deb; dpkg --install /run/p.deb; sleep 3
        done"##,
    ),
];

/// These download packages, by the root's own `sources.list`.
pub const WITH_NETWORK: [(&str, &str); 8] = [
    ("unattended-upgrades", "apt-get update; unattended-upgrade --verbose"),
    (
        "sshd, PAM and sudo reinstalled",
        "apt-get -y --reinstall install openssh-server libpam-modules libpam-runtime sudo",
    ),
    ("certbot", "apt-get -y install certbot; certbot renew"),
    ("Docker", "apt-get -y --no-install-recommends install docker.io"),
    ("nginx installed and purged", "apt-get -y install nginx; apt-get -y purge nginx nginx-common"),
    ("logrotate", "apt-get -y install logrotate; logrotate --force /etc/logrotate.conf"),
    (
        "a deployment by rsync",
        "apt-get -y install rsync; mkdir -p /var/www; rsync -a --delete /usr/share/doc/ /var/www/site/",
    ),
    (
        "an upgrade to Debian 13",
        "sed -i s/bookworm/trixie/g $(find /etc/apt/sources.list* -type f); apt-get update; apt-get -y -o Dpkg::Options::=--force-confold dist-upgrade",
    ),
];

/// Runs a script on a server, and returns what it was blamed for.
pub fn alarms(lab: &mut HostLab, i: usize, script: &str) -> anyhow::Result<Vec<String>> {
    const MARK: &str = "/etc/cron.d/mark";
    let before = lab.mesh.stage.status(i)?.state.applied;
    lab.on(i, script)?;
    // Whatever the script has caused is reported no later than this.
    lab.on(i, &format!("echo >> {MARK}"))?;
    let lines = |status: &Status| {
        let incidents = status.state.incidents.iter().filter(|incident| incident.id > before);
        let of_files = incidents.filter(|incident| {
            matches!(incident.matter, IncidentKind::Integrity(_) | IncidentKind::Access(_))
        });
        Vec::from_iter(of_files.flat_map(|incident| &incident.lines).map(ToString::to_string))
    };
    lab.until("the mark is reported", |status| {
        ["`stead inspect", MARK].iter().all(|text| lines(status).concat().contains(text))
    })?;
    let mut alarms = lines(&lab.mesh.stage.status(i)?);
    alarms.retain(|line| !line.starts_with(MARK) && !line.starts_with('`'));
    succeeded(lab.stead(&format!("accept {} --yes", lab.mesh.stage.player(i)?.name))?)?;
    Ok(alarms)
}

/// An edited unit and a new administrator cause no incident if they are announced.
pub fn announced_changes(lab: &mut HostLab, i: usize) -> anyhow::Result<()> {
    let edit = "mkdir -p /etc/systemd/system/cron.service.d; echo '[Service]' > /etc/systemd/system/cron.service.d/override.conf
        useradd --create-home --groups sudo colleague; echo colleague:secret | chpasswd";
    let (name, before) = (lab.mesh.stage.player(i)?.name.clone(), lab.mesh.stage.status(i)?.state.applied);
    succeeded(lab.stead(&format!("accept {name} --later 10m"))?)?;
    lab.on(i, edit)?;
    lab.mesh.until_status(i, "the three changes are found", |status| {
        status.own.integrity.as_ref().filter(|seen| seen.count == 3).map(drop)
    })?;
    succeeded(lab.stead(&format!("accept {name} --yes"))?)?;
    lab.until("nothing differs", |status| {
        status.state.integrity_in(&status.own).is_some_and(|seen| seen.count == 0)
    })?;
    let state = lab.mesh.stage.status(i)?.state;
    let opened = state
        .incidents
        .iter()
        .find(|incident| incident.id > before && matches!(incident.matter, IncidentKind::Integrity(_)));
    ensure!(opened.is_none(), "{opened:?}");
    Ok(())
}

/// Otherwise an edited unit looks like malware's, so it is reported. It demotes nobody, and one `stead accept` ends it.
pub fn edit_a_unit(lab: &mut HostLab, i: usize) -> anyhow::Result<()> {
    let edit = "mkdir -p /etc/systemd/system/ssh.service.d; echo '[Service]' > /etc/systemd/system/ssh.service.d/override.conf";
    let alarms = alarms(lab, i, edit)?;
    ensure!(alarms == ["/etc/systemd/system/ssh.service.d/override.conf was added"], "{alarms:?}");
    let id = lab.mesh.stage.player(i)?.id;
    lab.until("the incident is closed", |status| {
        status.state.incidents.open(&IncidentKind::Integrity(id)).is_none()
            && status.cases.iter().all(|case| case.subject != id)
    })
}

//! certbot renews only on the server to which visitors go. So stead orders each of its certificates on each server, and the web server
//! gets that directory mounted over certbot's. Its settings stay as they are.

use super::compose::Container;
use super::survey::{Lineage, Survey};
use crate::features::certificates::directory_of;
use stead_proto::features::certificates::spec::LETS_ENCRYPT;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::values::is_plain_path;
use stead_proto::site::{Reload, Site};

/// Where certbot finds the root of a CA of your own.
const SYSTEM_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";

/// A certificate, and the web server that reads it.
#[derive(Clone, Debug)]
pub(super) struct Served {
    pub(super) lineage: Lineage,
    pub(super) server: JobTarget,
    /// The path at which that sees certbot's directory.
    seen_at: String,
}

impl Served {
    pub(super) fn all(survey: &Survey) -> Vec<Self> {
        let of = |lineage: &Lineage| {
            let is_read = |(unit, path): &&(String, String)| {
                ["nginx.service", "apache2.service"].contains(&unit.as_str())
                    && survey.real(path) == lineage.directory
            };
            let native = survey
                .uses
                .iter()
                .find(is_read)
                .map(|(unit, path)| (JobTarget::Unit(unit.clone()), path.clone()));
            let in_container = |container: &Container| {
                let mount =
                    container.mounts.iter().find(|mount| survey.real(&mount.source) == lineage.directory)?;
                let server = JobTarget::Container(container.name().into());
                reloads_by_signal(survey, container).then(|| (server, mount.destination.clone()))
            };
            let (server, seen_at) = native.or_else(|| survey.containers.iter().find_map(in_container))?;
            let served = Self { lineage: lineage.clone(), server, seen_at };
            (is_plain_path(&served.mount_point()) && is_plain_path(&served.live())).then_some(served)
        };
        survey.certbot.iter().filter_map(of).collect()
    }

    /// Those that the site orders, each with stead's directory for it.
    pub(super) fn in_site(survey: &Survey, site: &Site) -> Vec<(String, Self)> {
        let with_directory = |served: Self| {
            let (name, spec) = site.certificates.iter().find(|(_, spec)| {
                spec.certbot == Some(served.live()) || spec.names == served.lineage.names
            })?;
            Some((directory_of(name, spec), served))
        };
        Self::all(survey).into_iter().filter_map(with_directory).collect()
    }

    /// certbot's directory for it, on the server.
    pub(super) fn live(&self) -> String {
        format!("{}/live/{}", self.lineage.directory, self.lineage.name)
    }

    /// The same, as the web server sees it.
    pub(super) fn mount_point(&self) -> String {
        format!("{}/live/{}", self.seen_at, self.lineage.name)
    }

    /// What a renewal by certbot changes. That goes on, so that the server has a certificate after `stead unprotect`.
    pub(super) fn renewed_paths(&self) -> [String; 5] {
        let Lineage { directory, name, .. } = &self.lineage;
        [
            format!("live/{name}"),
            format!("archive/{name}"),
            format!("renewal/{name}.conf*"),
            "csr".into(),
            "keys".into(),
        ]
        .map(|path| format!("{directory}/{path}"))
    }

    pub(super) fn ca_root_file(&self) -> Option<&'static str> {
        (self.lineage.ca != LETS_ENCRYPT).then_some(SYSTEM_ROOTS)
    }

    /// A container that is stopped reads the files when it starts.
    pub(super) fn reload(&self) -> Reload {
        let script =
            "test -z \"$(docker ps --quiet --filter \"name=^$0$\")\" || docker kill --signal HUP \"$0\"";
        match &self.server {
            JobTarget::Unit(_) | JobTarget::Check => Reload::Unit(self.server.name().into()),
            JobTarget::Container(name) => {
                Reload::Command(["/bin/sh", "-c", script, name].map(String::from).into())
            }
        }
    }
}

/// Any other program may end at SIGHUP, and so does a shell that has started nginx.
fn reloads_by_signal(survey: &Survey, container: &Container) -> bool {
    container.project().is_some()
        && survey
            .programs
            .get(container.name())
            .is_some_and(|program| ["nginx", "httpd", "apache2"].contains(&program.as_str()))
}

//! The versions of the site on the way to the operator's file.
//!
//! **Invariant.** Until the last one, the domain points only to the first server. No program of the application starts on the
//! standby before its data is there. The mesh's newest version tells which is next, so a later run goes on there.

use super::site_text::HEADER;
use crate::site_file::write;
use crate::stored_text::setup::{PROTECT_SITE, is_interim};
use stead_proto::features::files::spec::FilesKind;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::features::pages::spec::PagesSpec;
use stead_proto::site::Site;
use stead_proto::state::State;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// The endpoint, with a check that fails on the empty standby.
    Mesh,
    /// The release and the files. The standby is drained, and has to pass no check.
    Copies,
    Databases,
    /// All but the firewall, forwarding, and the watch on system files.
    Standby,
    /// The same, once the operator has been told to point the application to the relay.
    Relay,
    /// The operator's file.
    Whole,
}

impl Stage {
    const INTERIM: [Self; 5] = [Self::Mesh, Self::Copies, Self::Databases, Self::Standby, Self::Relay];

    /// `Ok(None)` while `stead deploy` is not done. An error for a site that `stead protect` has not made.
    pub(super) fn of(state: &State) -> Result<Option<Self>, ()> {
        let text = state.site_history.last().map_or("", |newest| newest.text.as_str());
        match Self::INTERIM.into_iter().find(|stage| text.starts_with(&stage.header())) {
            Some(stage) => Ok(Some(stage)),
            None if text.starts_with(HEADER.trim_end()) => Ok(Some(Self::Whole)),
            None => (is_interim(state) || state.site.endpoints.is_empty()).then_some(None).ok_or(()),
        }
    }

    /// The text of an interim version.
    pub(super) fn text(self, whole: &Site) -> String {
        format!("{}{}", self.header(), write(&self.site(whole)))
    }

    /// A mesh stores these words, so they never change.
    fn header(self) -> String {
        let word = match self {
            Self::Mesh => "Mesh",
            Self::Copies => "Copies",
            Self::Databases => "Databases",
            Self::Standby => "Standby",
            Self::Relay => "Relay",
            Self::Whole => "Whole",
        };
        format!("{PROTECT_SITE}# Stage: {word}\n")
    }

    fn site(self, whole: &Site) -> Site {
        let mut site = Site { firewall: None, notify: Default::default(), ..whole.clone() };
        site.integrity.enabled = false;
        // Without a firewall, every open port would be reported.
        site.watch.ports = vec![stead_proto::site::Ports::Any];
        site.endpoints.values_mut().for_each(|endpoint| endpoint.forward = None);
        if self >= Self::Standby {
            return site;
        }
        site.backups.clear();
        // The standby has no web server yet, and no container is a job.
        site.certificates.values_mut().for_each(|certificate| certificate.reload = None);
        for (_, redis) in site.files.extract_if(.., |_, spec| matches!(spec.kind, FilesKind::Redis { .. })) {
            site.release.iter_mut().for_each(|release| _ = release.ignore.insert(redis.path.clone()));
        }
        site.pages = site
            .endpoints
            .keys()
            .map(|name| (name.clone(), PagesSpec { paths: Vec::new(), ..PagesSpec::default() }))
            .collect();
        if self < Self::Databases {
            site.databases.clear();
        }
        if self == Self::Mesh {
            site.services
                .retain(|name, _| whole.endpoints.values().any(|endpoint| endpoint.services.contains(name)));
            site.services.values_mut().for_each(|service| (service.job, service.restart) = (None, None));
            (site.files, site.release) = Default::default();
            return site;
        }
        // A sync starts units, unless they are jobs. Containers are made later, and Compose replaces them meanwhile.
        site.services.retain(|_, service| {
            service.job.as_ref().is_some_and(|job| matches!(job.target, JobTarget::Unit(_)))
        });
        site.endpoints.values_mut().for_each(|endpoint| endpoint.services.clear());
        site.release.iter_mut().for_each(|release| release.reload = None);
        site
    }
}

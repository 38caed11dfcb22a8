//! The versions of the site on the way to the operator's file.
//!
//! **Invariant.** Until the last one of `stead protect`, the domain points only to the first server. No program of the application starts on the
//! standby before its data is there. The mesh's newest version tells which is next, so a later run goes on there.

use crate::site_file::write;
use crate::stored_text::setup::{PROTECT_SITE, PROTECTED_SITE, is_choosing_holders, is_interim};
use stead_proto::features::files::spec::{FilesKind, FilesSpec};
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::features::pages::spec::PagesSpec;
use stead_proto::site::Site;
use stead_proto::state::State;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The health checks, without endpoints.
    Formed,
    /// And the endpoints, with the servers that did not serve them drained.
    ChoosingHolders,
    /// All of the file that `stead deploy` was given, but its firewall.
    Served,
    /// The first of `stead protect`: the endpoint, with a check that fails on the empty standby.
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

    /// How far `stead deploy` has come with `site`. Once an operator has applied a file, nothing is left to it.
    pub(crate) fn of_deployment(state: &State, site: &Site) -> Self {
        let is_genesis = state.site_version == 1;
        if !is_genesis && !is_interim(state) {
            Self::Whole
        } else if state.site.endpoints.is_empty() && !site.endpoints.is_empty() {
            Self::Formed
        } else if is_choosing_holders(state) {
            Self::ChoosingHolders
        } else if !is_genesis || site.firewall.is_some() {
            Self::Served
        } else {
            Self::Whole
        }
    }

    /// How far `stead protect` has come. `Ok(None)` while `stead deploy` is not done. An error for a site that `stead protect` has not made.
    pub(crate) fn of(state: &State) -> Result<Option<Self>, ()> {
        let text = state.site_history.last().map_or("", |newest| newest.text.as_str());
        match Self::INTERIM.into_iter().find(|stage| text.starts_with(&stage.header())) {
            Some(stage) => Ok(Some(stage)),
            None if text.starts_with(PROTECTED_SITE.trim_end()) => Ok(Some(Self::Whole)),
            None => (is_interim(state) || state.site.endpoints.is_empty()).then_some(None).ok_or(()),
        }
    }

    /// The text of an interim version of `stead protect`.
    pub(crate) fn text(self, whole: &Site) -> String {
        format!("{}{}", self.header(), write(&self.site(whole)))
    }

    /// Whether these files are in no stage before [`Self::Standby`].
    pub(crate) const fn needs_jobs(files: &FilesSpec) -> bool {
        matches!(files.kind, FilesKind::Redis { .. } | FilesKind::Mirror(_))
    }

    /// A mesh stores these words, so they never change.
    fn header(self) -> String {
        let word = match self {
            Self::Formed | Self::ChoosingHolders | Self::Served | Self::Mesh => "Mesh",
            Self::Copies => "Copies",
            Self::Databases => "Databases",
            Self::Standby => "Standby",
            Self::Relay => "Relay",
            Self::Whole => "Whole",
        };
        format!("{PROTECT_SITE}# Stage: {word}\n")
    }

    fn site(self, whole: &Site) -> Site {
        let mut site = Site { firewall: None, notify: Default::default(), accounting: None, ..whole.clone() };
        site.offsite = None;
        site.release.iter_mut().for_each(|release| (release.follow, release.rehearses) = (None, false));
        site.integrity.enabled = false;
        site.charter.last_server = false;
        // Without a firewall, every open port would be reported.
        site.watch.ports = vec![stead_proto::site::Ports::Any];
        site.endpoints.values_mut().for_each(|endpoint| endpoint.forward = None);
        if self >= Self::Standby {
            return site;
        }
        site.backups.clear();
        // The standby has no web server yet, and no container is a job.
        site.certificates.values_mut().for_each(|certificate| certificate.reload = None);
        for (_, of_job) in site.files.extract_if(.., |_, spec| Self::needs_jobs(spec)) {
            site.release.iter_mut().for_each(|release| _ = release.ignore.insert(of_job.path.clone()));
        }
        site.pages = site
            .endpoints
            .keys()
            .map(|name| (name.clone(), PagesSpec { paths: Vec::new(), ..PagesSpec::default() }))
            .collect();
        if self < Self::Databases {
            site.databases.clear();
        }
        if self <= Self::Mesh {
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

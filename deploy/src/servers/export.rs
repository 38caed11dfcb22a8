//! What a server tells about itself for the offsite backup, beside its data.
//!
//! **Invariant.** A [`Description`] is stored for years, so its fields keep their names and their meaning. It has no key or password of a login.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_proto::features::restrictions::Restrictions;

use super::rehearsal::{Part, SENDING, SHORT, SITE, calling, packing};
use super::script::Script;
use super::ssh::{Host, RemoteError};
use super::{accounts, apt_sources};

/// What an empty server needs before it can run the site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Description {
    /// Such as `debian 13`.
    pub system: String,
    pub machine: String,
    /// The mesh's site as TOML, without the operator's comments.
    pub site: String,
    /// Empty without containers.
    pub docker_root: String,
    pub docker_packages: Vec<String>,
    /// The ID of each image of the release.
    pub images: BTreeMap<String, String>,
    /// Each as the arguments of `docker network create`.
    pub networks: Vec<Vec<String>>,
    /// Commands, each as its words. They make the volumes.
    pub preparations: Vec<Vec<String>>,
    /// The same for the containers.
    pub creations: Vec<Vec<String>>,
    /// The containers of `docker run`, in the order of their start.
    pub single_containers: Vec<String>,
    pub enabled_units: Vec<String>,
    pub locales: Vec<String>,
    /// These three are as the scripts of this crate print them.
    pub apt_sources: String,
    pub people: String,
    pub services: String,
    /// Whom the servers refused. `None` in a set of release 0.23.
    pub restrictions: Option<Restrictions>,
}

impl Description {
    #[must_use]
    pub fn has_compose_project(&self) -> bool {
        self.creations.iter().any(|words| words.starts_with(&["docker".into(), "compose".into()]))
    }

    /// Adds what only the server can tell.
    pub async fn complete(
        self,
        host: &Host,
        packages: &[&str],
        people: &[&str],
        units: &[&str],
    ) -> Result<Self, RemoteError> {
        let lines = async |step, script: Script| {
            Ok::<_, RemoteError>(
                host.run(step, script.text(), &[], SHORT).await?.lines().map(String::from).collect(),
            )
        };
        let packages =
            Vec::from_iter(packages.iter().copied().chain(self.docker_packages.iter().map(String::as_str)));
        Ok(Self {
            enabled_units: lines("ask which units are enabled", calling(SITE, "print_enabled", units))
                .await?,
            locales: lines("list the locales", calling("", "locale", &["-a"])).await?,
            apt_sources: apt_sources::read(host, &packages).await?,
            people: accounts::without_secrets(host, people).await?,
            services: accounts::of_services(host).await?,
            ..self
        })
    }
}

/// A script that prints these as tar archives, one after another.
#[must_use]
pub fn packing_code(parts: &[Part]) -> String {
    calling(SENDING, "", &packing("pack_code", parts)).text().into()
}

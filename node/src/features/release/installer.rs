//! The installer: a transient unit that changes this server, because the agent's sandbox cannot.
//!
//! **Invariant.** While the file `installation` exists, the server may have half a release, and [`undo`] restores the earlier one.
//! Only a passed test or a finished [`undo`] removes that file. New packages and accounts stay.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_proto::features::release::Stored;
use stead_proto::features::release::listing::{Blob, Listing, Unit};
use stead_proto::features::release::steps;
use stead_proto::site::Site;
use tokio::process::Command;

use super::accounts::Accounts;
use super::attributes::ListedAttributes;
use super::scan::Scanner;
use super::store::Store;
use super::{Error, definitions, image_archive, swap, system};
use crate::base::attributes::{ACL_GROUP, ACL_USER};
use crate::base::program;

const INSTALLATION: &str = "installation";
const JOURNAL: &str = "journal";
const RUN_WITHIN: Duration = Duration::from_secs(3_600);

/// What the agent asks for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Installation {
    pub(super) site: Site,
    pub(super) release: Stored,
}

/// What the server had before.
#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    files: swap::Journal,
    units: BTreeMap<String, Unit>,
    /// The IDs of the images that are replaced.
    images: BTreeMap<String, Option<String>>,
}

impl Installation {
    pub(super) fn unfinished(store: &Store) -> Result<Option<Self>, Error> {
        store.read(INSTALLATION)
    }

    pub(super) fn begin(&self, store: &Store) -> Result<(), Error> {
        store.remove(JOURNAL)?;
        store.write(INSTALLATION, self)
    }

    /// Makes it final.
    pub(super) fn keep(store: &Store) -> Result<(), Error> {
        store.remove(INSTALLATION)
    }

    /// Each deployment would otherwise leave its images on the standby for ever. The store still has the kept ones.
    pub(super) async fn remove_replaced_images(store: &Store) -> Result<(), Error> {
        for id in store
            .read::<Journal>(JOURNAL)?
            .into_iter()
            .flat_map(|journal| journal.images.into_values())
            .flatten()
        {
            system::remove_image_without_name(&id).await?;
        }
        Ok(())
    }
}

/// Runs [`install`] or [`undo`] in a unit of its own.
pub(super) async fn start(store: &Store, undoes: bool) -> Result<(), Error> {
    let mut command = Command::new("systemd-run");
    command.args(["--wait", "--pipe", "--quiet", "--collect", "--description=Install the site's release"]);
    command.arg(format!("--property=RuntimeMaxSec={}", RUN_WITHIN.as_secs()));
    command
        .arg(program::own_path().map_err(Error::at("/proc/self/exe"))?)
        .arg("install-release")
        .arg(&store.0);
    let ran = program::output_of(command.args(undoes.then_some("--undo")), RUN_WITHIN).await;
    ran.map(drop).map_err(|error| match error.to_string().trim_start_matches("stead: ") {
        "" => Error::Told("the installer was killed".into()),
        complaint => Error::Told(complaint.into()),
    })
}

/// Carries out the installation that the agent has begun in `directory`.
///
/// # Errors
/// The first step that fails. Nothing is undone here.
pub async fn install(directory: &Path) -> Result<(), Error> {
    let (store, _lock) = lock(directory)?;
    let Some(Installation { site, release }) = Installation::unfinished(&store)? else { return Ok(()) };
    let (scope, wanted) = store.permitted_listing(&site, release)?;
    // Packages bring accounts, units and files of their own.
    system::install_packages(&wanted.packages).await?;
    let accounts = add_accounts(&wanted).await?;
    let own = Scanner::default().scan(&scope, wanted.salt, wanted.fidelity).await?;
    let files = swap::Journal::stage(&store, &accounts, &steps::between(&scope, &own, &wanted)?)?;
    let mut images = BTreeMap::new();
    for (name, archive) in other_images(&own, &wanted) {
        if let Some(archive) = archive {
            image_archive::check(&store.path_of(&archive.digest), name)?;
        }
        images.insert(name.clone(), system::find_image(name).await?.map(|(id, _)| id));
    }
    let journal = Journal { files, units: own.units.clone(), images };
    store.write(JOURNAL, &journal)?;
    for archive in other_images(&own, &wanted).filter_map(|(_, archive)| archive) {
        system::load_image(&store.path_of(&archive.digest)).await?;
    }
    let loaded = Listing { images: system::images(&scope.spec.images).await?, ..Listing::default() };
    if other_images(&loaded, &wanted).next().is_some() {
        return Err(Error::Foreign);
    }
    system::retire_units(&scope.spec, &wanted.units).await?;
    journal.files.carry_out()?;
    system::restart(&scope.spec, &wanted.units).await?;
    definitions::make_containers(&site).await
}

/// Gives the server the release that it had before an unfinished installation.
///
/// # Errors
/// If the files cannot be put back, the installation stays unfinished. Any other step is tried once.
pub async fn undo(directory: &Path) -> Result<(), Error> {
    let (store, _lock) = lock(directory)?;
    let site = Installation::unfinished(&store)?.map(|installation| installation.site).unwrap_or_default();
    let Some((spec, journal)) = site.release.as_ref().zip(store.read::<Journal>(JOURNAL)?) else {
        return store.remove(INSTALLATION);
    };
    let mut result = system::retire_units(spec, &journal.units).await;
    journal.files.undo()?;
    for (name, id) in &journal.images {
        result = result.and(system::name_image(name, id.as_deref()).await);
    }
    result = result.and(system::restart(spec, &journal.units).await);
    result = result.and(definitions::make_containers(&site).await);
    store.remove(INSTALLATION).and(result)
}

/// Those of its units, owners and ACLs.
async fn add_accounts(listing: &Listing) -> Result<Accounts, Error> {
    let mut users = BTreeSet::from_iter(listing.units.values().filter_map(|unit| unit.user.clone()));
    let mut groups = BTreeSet::new();
    for entry in listing.files.values() {
        let attributes = ListedAttributes::of(entry)?;
        users.extend(attributes.accounts(ACL_USER).chain([entry.user.as_str()]).map(String::from));
        groups.extend(attributes.accounts(ACL_GROUP).chain([entry.group.as_str()]).map(String::from));
    }
    Accounts::add_missing(users, &groups).await
}

/// Waits for the installer that an earlier agent has started.
fn lock(directory: &Path) -> Result<(Store, File), Error> {
    let lock = || {
        let (real, file) = (directory.canonicalize()?, File::open(directory)?);
        file.lock().map(|()| (Store(real), file))
    };
    lock().map_err(Error::at(directory))
}

/// The names and archives of the images that this server lacks.
fn other_images<'a>(
    own: &'a Listing,
    wanted: &'a Listing,
) -> impl Iterator<Item = (&'a String, Option<Blob>)> {
    let others = wanted
        .images
        .iter()
        .filter(|(name, image)| own.images.get(*name).is_none_or(|own| own.digest != image.digest));
    others.map(|(name, image)| (name, image.archive))
}

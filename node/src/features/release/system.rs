//! The packages, units and images of a release, by dpkg, apt, systemd and Docker.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_proto::features::release::listing::{Image, Unit, is_account, series};
use stead_proto::features::release::spec::ReleaseSpec;
use tokio::process::Command;

use super::{Error, image_archive};
use crate::base::program;

const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// For apt, for a large image, and for a restart.
const WORK_WITHIN: Duration = Duration::from_secs(15 * 60);
const APT_INSTALL: &str = "-qq --yes --no-install-recommends --no-remove -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold install";
/// What decides how an image behaves. Docker leaves out empty values, or writes them as `null`.
const IMAGE_PARTS: [&str; 6] = [
    "/RootFS/Layers",
    "/Config/Env",
    "/Config/Entrypoint",
    "/Config/Cmd",
    "/Config/User",
    "/Config/WorkingDir",
];

pub(super) async fn packages(names: &BTreeSet<String>) -> Result<BTreeMap<String, String>, Error> {
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let all =
        ask("dpkg-query", ["--show", "--showformat=${Package} ${db:Status-Status} ${Version}\n"]).await?;
    let installed = |line: &str| {
        let [name, status, version] = Vec::from_iter(line.split(' '))[..] else { return None };
        (names.contains(name) && (status == "installed" || status.starts_with("triggers-")))
            .then(|| (name.into(), series(version)))
    };
    Ok(all.lines().filter_map(installed).collect())
}

/// Removes no package.
pub(super) async fn install_packages(wanted: &BTreeMap<String, String>) -> Result<(), Error> {
    let names = wanted.keys().cloned().collect();
    let here = packages(&names).await?;
    let lacking = Vec::from_iter(wanted.keys().filter(|name| here.get(*name) != wanted.get(*name)));
    if lacking.is_empty() {
        return Ok(());
    }
    // After a loss of power, apt refuses to work until this has run. If either fails, the installation says why.
    let _ = run("dpkg", ["--force-confold", "--configure", "--pending"]).await;
    let _ = run("apt-get", ["-qq", "update"]).await;
    run("apt-get", APT_INSTALL.split(' ').chain(lacking.into_iter().map(String::as_str))).await?;
    let here = packages(&names).await?;
    match wanted.iter().find(|(name, series)| here.get(*name) != Some(series)) {
        None => Ok(()),
        Some((name, wanted)) => {
            let here = here.get(name).map_or("none", String::as_str).into();
            Err(Error::Package { name: name.clone(), here, wanted: wanted.clone() })
        }
    }
}

pub(super) async fn units(names: &BTreeSet<String>) -> Result<BTreeMap<String, Unit>, Error> {
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let words = ["show", "--property=LoadState,UnitFileState,User,DynamicUser", "--"];
    let all = ask("systemctl", words.into_iter().chain(names.iter().map(String::as_str))).await?;
    let loaded = |(name, shown): (&String, &str)| {
        let has = |line| shown.lines().any(|shown| shown == line);
        let user = shown.lines().find_map(|line| line.strip_prefix("User="));
        let user = user.filter(|user| is_account(user) && !has("DynamicUser=yes")).map(String::from);
        has("LoadState=loaded")
            .then(|| (name.clone(), Unit { is_enabled: has("UnitFileState=enabled"), user }))
    };
    Ok(names.iter().zip(all.split("\n\n")).filter_map(loaded).collect())
}

/// Disables the units that should not be enabled, and stops those that should not exist. Their files must still be there.
pub(super) async fn retire_units(spec: &ReleaseSpec, wanted: &BTreeMap<String, Unit>) -> Result<(), Error> {
    for (name, unit) in units(&spec.units).await? {
        if unit.is_enabled && wanted.get(&name).is_none_or(|wanted| !wanted.is_enabled) {
            run("systemctl", ["disable", "--", &name]).await?;
        }
        if !wanted.contains_key(&name) {
            run("systemctl", ["stop", "--", &name]).await?;
        }
    }
    Ok(())
}

/// Makes the application use the files and images that are in place now.
pub(super) async fn restart(spec: &ReleaseSpec, wanted: &BTreeMap<String, Unit>) -> Result<(), Error> {
    if !spec.units.is_empty() {
        run("systemctl", ["daemon-reload"]).await?;
    }
    // One unit that fails must not keep the others on files that are gone.
    let mut result = Ok(());
    for (verb, is_enabled) in [("enable", true), ("restart", true), ("try-restart", false)] {
        for (name, _) in wanted.iter().filter(|(_, unit)| unit.is_enabled == is_enabled) {
            // A unit that has failed too often would not start.
            let _ = run("systemctl", ["reset-failed", "--", name]).await;
            result = result.and(run("systemctl", [verb, "--", name]).await.map(drop));
        }
    }
    if let Some((program, words)) =
        spec.reload.as_ref().map(|reload| reload.command()).unwrap_or_default().split_first()
    {
        result = result.and(run(program, words.iter().map(String::as_str)).await.map(drop));
    }
    result
}

pub(super) async fn images(names: &BTreeSet<String>) -> Result<BTreeMap<String, Image>, Error> {
    let mut all = BTreeMap::new();
    for name in names {
        let Some(shown) = inspect(name).await? else { continue };
        let part = |place| shown.pointer(place).filter(|value| *value != "").cloned().unwrap_or_default();
        let digest = Sha256::digest(serde_json::Value::from_iter(IMAGE_PARTS.map(part)).to_string()).into();
        all.insert(name.clone(), Image { digest, archive: None });
    }
    Ok(all)
}

/// An image's ID and its size in bytes.
pub(super) async fn find_image(name: &str) -> Result<Option<(String, u64)>, Error> {
    let found =
        |shown: serde_json::Value| Some((shown.get("Id")?.as_str()?.into(), shown.get("Size")?.as_u64()?));
    Ok(inspect(name).await?.and_then(found))
}

pub(super) async fn save_image(name: &str, file: &Path) -> Result<(), Error> {
    run("docker", ["save", "--output", &file.to_string_lossy(), &image_archive::with_tag(name)])
        .await
        .map(drop)
}

pub(super) async fn load_image(file: &Path) -> Result<(), Error> {
    run("docker", ["load", "--quiet", "--input", &file.to_string_lossy()]).await.map(drop)
}

/// Gives the name back to the image with this ID, or to none.
pub(super) async fn name_image(name: &str, id: Option<&str>) -> Result<(), Error> {
    match id {
        Some(id) => run("docker", ["tag", id, name]).await.map(drop),
        None if inspect(name).await?.is_some() => {
            run("docker", ["image", "rm", "--force", name]).await.map(drop)
        }
        None => Ok(()),
    }
}

/// Fails if a container still has it.
pub(super) async fn remove_image_without_name(id: &str) -> Result<(), Error> {
    let shown = inspect(id).await?;
    if shown.is_some_and(|shown| shown.get("RepoTags").and_then(|tags| tags.get(0)).is_none()) {
        run("docker", ["image", "rm", id]).await?;
    }
    Ok(())
}

/// `None` also if Docker is not installed.
async fn inspect(name: &str) -> Result<Option<serde_json::Value>, Error> {
    match ask("docker", ["image", "inspect", "--format={{json .}}", name]).await {
        Err(Error::Program { complaint, .. }) if complaint.contains("No such") => Ok(None),
        shown => Ok(serde_json::from_str(&shown?).ok()),
    }
}

pub(super) async fn run<'a>(name: &str, words: impl IntoIterator<Item = &'a str>) -> Result<String, Error> {
    output_of(name, words, WORK_WITHIN).await
}

async fn ask<'a>(name: &str, words: impl IntoIterator<Item = &'a str>) -> Result<String, Error> {
    output_of(name, words, ANSWER_WITHIN).await
}

async fn output_of<'a>(
    name: &str,
    words: impl IntoIterator<Item = &'a str>,
    within: Duration,
) -> Result<String, Error> {
    if name == "docker" {
        let stopped =
            |error: std::io::Error| Error::Program { program: name.into(), complaint: error.to_string() };
        crate::host::docker::ensure_not_stopped().await.map_err(stopped)?;
    }
    let mut command = Command::new(name);
    command
        .args(words)
        .env("DEBIAN_FRONTEND", "noninteractive")
        .env("NEEDRESTART_SUSPEND", "1")
        .env("LC_ALL", "C");
    program::output_of(&mut command, within).await.map_err(|error| {
        // systemctl ends with a hint, and apt with the cause.
        let (text, program) = (error.to_string(), name.into());
        let line = if name == "systemctl" { text.lines().next() } else { text.lines().last() };
        Error::Program { program, complaint: line.unwrap_or("without a message").into() }
    })
}

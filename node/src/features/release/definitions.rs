//! Keeps the containers of `docker run` and their [definitions](crate::base::container_definition) alike.
//!
//! A container that runs is the operator's latest word, so its file follows it. After a sync, the container follows its file.

use std::path::Path;

use serde_json::Value;
use stead_proto::features::release::scope::Scope;
use stead_proto::site::Site;

use super::{Error, system};
use crate::base::container_definition::{Definition, path_for};
use crate::base::replace;
use crate::host::docker;

/// Writes the definition of each container that the operator has replaced or changed. The release then differs until the next sync.
pub(super) async fn refresh(site: &Site) -> Result<(), Error> {
    for (name, definition) in read_all(site)? {
        let Some(container) = inspect(name).await? else { continue };
        let is_same = definition.is_of(&container);
        let now = if is_same { definition.updated(&container) } else { Definition::of(&container) };
        if container.pointer("/State/Running") == Some(&Value::Bool(true)) && now != definition {
            let path = path_for(name);
            replace::private_file(Path::new(&path), now.text().as_bytes()).map_err(Error::at(&path))?;
            system::run("docker", ["update", "--restart=no", "--", name]).await?;
        }
    }
    Ok(())
}

/// Makes each container that is missing, or that is of another definition or image. It starts none.
pub(super) async fn make_containers(site: &Site) -> Result<(), Error> {
    for (name, definition) in read_all(site)? {
        if let Some(container) = inspect(name).await? {
            let image = system::find_image(definition.image()).await?.map(|(id, _)| Value::from(id));
            let is_same = definition.is_of(&container) && definition.updated(&container) == definition;
            if is_same && container.get("Image") == image.as_ref() {
                continue;
            }
            system::run("docker", ["rm", "--force", "--", name]).await?;
        }
        for network in definition.networks() {
            if system::run("docker", ["network", "inspect", "--", &network]).await.is_err() {
                system::run("docker", ["network", "create", "--", &network]).await?;
            }
        }
        docker::create(name, &definition.text()).await.map_err(|error| failed(name, &error))?;
    }
    Ok(())
}

/// Those of the site's jobs that are in the release.
fn read_all(site: &Site) -> Result<Vec<(&str, Definition)>, Error> {
    let (scope, mut all) = (Scope::of(site), Vec::new());
    for name in site.job_containers() {
        let path = path_for(name);
        if scope.as_ref().is_some_and(|scope| scope.has(path.as_bytes())) && Path::new(&path).exists() {
            let read = std::fs::read_to_string(&path).and_then(|text| Ok(Definition::parse(&text)?));
            all.push((name, read.map_err(Error::at(&path))?));
        }
    }
    Ok(all)
}

async fn inspect(name: &str) -> Result<Option<Value>, Error> {
    match docker::inspect(name).await.and_then(|text| Ok(serde_json::from_str(&text)?)) {
        Err(error) if docker::is_missing(&error) => Ok(None),
        found => found.map(Some).map_err(|error| failed(name, &error)),
    }
}

fn failed(name: &str, error: &std::io::Error) -> Error {
    Error::Told(format!("container {name}: {error}"))
}

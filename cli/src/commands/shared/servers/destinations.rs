//! `ssh.toml`, beside the operator's `mesh.toml`: the ssh destination of each server. `stead deploy` writes it, and
//! `stead apply` and `stead unprotect` read it.
//!
//! It is a file of its own, because earlier releases refuse unknown keys in `mesh.toml`. It holds no ssh command: a
//! context in the working directory must not be able to run a program.

use crate::commands::shared::session::Session;
use crate::output::warn;
use crate::progress;
use std::collections::BTreeMap;
use std::io::{ErrorKind, IsTerminal as _};
use std::path::{Path, PathBuf};
use stead_deploy::servers::{Host, RemoteError, Ssh, Survey, steps};
use stead_proto::roster::Member;

const HEADER: &str =
    "# How `stead apply` reaches each server by ssh, to try health checks and to copy tokens.\n";

pub(crate) fn file(context_file: &Path) -> PathBuf {
    context_file.with_file_name("ssh.toml")
}

/// By the server's name. Empty if there is no such file.
pub(crate) fn load(context_file: &Path) -> Result<BTreeMap<String, String>, String> {
    let path = file(context_file);
    let unusable = |why: String| format!("cannot read {}: {}", path.display(), why.trim_end());
    let text = match stead_node::base::small_file::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => return Err(unusable(error.to_string())),
    };
    let table = toml::from_str::<BTreeMap<String, String>>(&text);
    table.map_err(|error| unusable(error.message().into()))
}

/// Keeps the entries of other servers. A failure is only a warning, because the mesh does not need the file.
pub(crate) fn record(context_file: &Path, destinations: impl Iterator<Item = (String, String)>) {
    let written = load(context_file).and_then(|mut all| {
        all.extend(destinations);
        let quoted = |text: &str| toml::Value::from(text).to_string();
        let lines =
            all.iter().map(|(name, destination)| format!("{} = {}\n", quoted(name), quoted(destination)));
        let (path, text) = (file(context_file), String::from_iter([HEADER.into()].into_iter().chain(lines)));
        crate::file::replace(&path, text.as_bytes())
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    });
    if let Err(why) = written {
        warn(&format!("{why}. `stead apply` may not reach the servers by ssh."));
    }
}

/// Connects to a member, and makes sure that it has that key. The error says why the server cannot be reached.
pub(crate) async fn connect(session: &Session, ssh: &str, member: &Member) -> Result<Host, String> {
    let context_file = session.context_file().ok_or("there is no context file")?;
    let destination = load(context_file)?.remove(member.name.as_str()).ok_or_else(|| {
        format!("{} has no ssh destination, such as NAME = \"root@HOST\"", file(context_file).display())
    })?;
    // ssh would prompt on the terminal of the script's user.
    let batch = if std::io::stdin().is_terminal() { "" } else { " -o BatchMode=yes" };
    let ssh = Ssh::new(&format!("{ssh}{batch}"))
        .map_err(|error| format!("cannot create a directory for ssh sockets: {error}"))?;
    let connecting = async {
        let mut host = Host::connect(ssh, &destination).await?;
        if Survey::of(&host).await?.needs_sudo() {
            host.use_sudo();
        }
        Ok((steps::existing_key(&host).await?, host))
    };
    let connected = progress::during(&format!("connecting to {destination}"), connecting).await;
    let (key, host) =
        connected.map_err(|error: RemoteError| format!("could not {}: {}", error.step, error.why))?;
    if key == Some(member.key) {
        Ok(host)
    } else {
        Err(format!("{destination} is another server: it lacks this one's key"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_run_with_fewer_servers_keeps_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let context = directory.path().join("mesh.toml");
        let entry = |name: &str, destination: &str| (name.to_string(), destination.to_string());
        assert_eq!(load(&context), Ok(BTreeMap::new()));

        record(&context, [entry("a", "root@a"), entry("b", "root@b")].into_iter());
        record(&context, [entry("b", "me@b")].into_iter());

        assert_eq!(load(&context), Ok([entry("a", "root@a"), entry("b", "me@b")].into()));
    }
}

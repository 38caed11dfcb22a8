//! Tells whoever logs in on a standby where the site is. pam_motd(8) shows the files in `/run/motd.d`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use stead_proto::id::NodeId;
use stead_proto::state::State;

use crate::base::replace;
use crate::features::Context;

/// Removes the message when the agent ends, because it would become wrong.
struct Shown<'a>(&'a Path);

pub(super) async fn keep(mut context: Context) {
    let path = context.run_dir.with_file_name("motd.d").join(context.run_dir.file_name().unwrap_or_default());
    let (_shown, mut written) = (Shown(&path), None);
    loop {
        let text = text(&context.state(), context.me);
        if written.as_ref() != Some(&text)
            && let Err(error) = write(&path, &text)
        {
            tracing::debug!(%error, "cannot change the message for logins");
        }
        written = Some(text);
        context.pause(None).await;
    }
}

fn text(state: &State, me: NodeId) -> String {
    let mut lines = Vec::new();
    for (name, spec) in state.site.endpoints.iter().filter(|(_, spec)| !spec.is_served_by_all()) {
        let holder = state.plans.get(name).and_then(|plan| plan.seats.first()).map(|seat| seat.node);
        if let Some(holder) = holder.filter(|holder| *holder != me && state.is_server(me)) {
            let (site, holder) = (spec.host.as_deref().unwrap_or(name.as_str()), state.name_of(holder));
            lines.push(format!(
                "\nstead: this server is a standby. {site} is served by {holder}, so deploy there.\n"
            ));
        }
    }
    lines.concat()
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    if text.is_empty() {
        return if path.exists() { fs::remove_file(path) } else { Ok(()) };
    }
    let directory = path.with_file_name("");
    if fs::create_dir(&directory).is_ok() {
        fs::set_permissions(&directory, Permissions::from_mode(0o755))?;
    }
    replace::file(path, 0o644, text.as_bytes())?;
    fs::set_permissions(path, Permissions::from_mode(0o644))
}

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        let _ = write(self.0, "");
    }
}

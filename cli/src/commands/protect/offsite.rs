//! The place outside the mesh that `stead protect` asks for, and what the operator must keep to read it.

use super::runner::AGAIN;
use super::{ProtectArgs, questions, site_text};
use crate::commands::deploy::targets::name_and_destination;
use crate::exit::Failure;
use crate::features::backup::section::{OFFSITE_KEY, OFFSITE_PASSWORD};
use crate::file;
use crate::output::warn;
use crate::site_file::SiteFile;
use std::io::IsTerminal as _;
use std::path::Path;
use stead_proto::features::backup::offsite::key_variables;
use stead_proto::features::backup::spec::is_location;
use stead_proto::site::Site;

const FORMS: &str = "s3:https://HOST/BUCKET, also for B2, or sftp:USER@HOST:/PATH";

pub(super) async fn choose(args: &ProtectArgs) -> Result<Option<String>, Failure> {
    let question = format!(
        "Where shall a backup of the whole site go, outside these servers? Type {FORMS}, or nothing for nowhere."
    );
    let place = match &args.offsite {
        Some(place) => Some(place.clone()),
        None => questions::answer(args, &question).await,
    };
    if place.is_none() {
        warn(
            "the backups will be only on these three servers. --offsite PLACE adds a place outside them, also later.",
        );
    }
    place.map(|place| checked(&place, &args.site)).transpose()
}

/// A later run may name the place that the first one lacked.
pub(super) fn add_later(args: &ProtectArgs, file: SiteFile, witness: &str) -> Result<SiteFile, Failure> {
    let Some(place) = &args.offsite else { return Ok(file) };
    let (place, shown) = (checked(place, &args.site)?, args.site.display().to_string());
    match &file.site.offsite {
        Some(known) if known.location == place => return Ok(file),
        Some(_) => {
            return Err(Failure::Usage(format!(
                "{shown} has another place. Change `to` under [offsite] there"
            )));
        }
        None => {}
    }
    let text = file.text + &site_text::offsite_section(&place, name_and_destination(witness)?.0.as_str());
    SiteFile::parse(&shown, &text).map_err(Failure::Problems)?;
    write_password(&args.site)?;
    file::replace(&args.site, text.as_bytes())
        .map_err(|error| Failure::Failed(format!("cannot write {shown}: {error}")))?;
    SiteFile::load(&args.site).map_err(Failure::Problems)
}

pub(super) fn write_password(site: &Path) -> Result<(), Failure> {
    let path = site.with_file_name(OFFSITE_PASSWORD);
    super::write_password(&path)
        .map_err(|error| Failure::Failed(format!("cannot write {}: {error}. {AGAIN}", path.display())))
}

/// Empty without a place. The password goes only to a terminal, and so into no log.
pub(super) fn lines_to_keep(path: &Path, site: &Site) -> String {
    let Some(offsite) = &site.offsite else { return String::new() };
    let password = stead_node::base::small_file::read_to_string(path.with_file_name(OFFSITE_PASSWORD))
        .ok()
        .filter(|_| std::io::stdout().is_terminal());
    let password = password.map_or(format!("<the line in {OFFSITE_PASSWORD}>"), |text| text.trim().into());
    let key = if offsite.location.starts_with("s3:") {
        "\n  export AWS_ACCESS_KEY_ID=… AWS_SECRET_ACCESS_KEY=…    # any key of that bucket; its provider makes a new one"
    } else {
        "\n  # Save a private SSH key for that account as offsite.key."
    };
    format!(
        "\nKeep these lines on paper or in a password manager. They bring the site back if all servers and this machine are lost:\n\n  \
         export RESTIC_PASSWORD={password}{key}\n  stead restore root@NEW-SERVER --from {}\n",
        offsite.location
    )
}

/// Also that its key is there.
fn checked(place: &str, site: &Path) -> Result<String, Failure> {
    let (place, path) = (place.trim().trim_end_matches('/'), site.with_file_name(OFFSITE_KEY));
    let (key, shown) =
        (stead_node::base::small_file::read_to_string(&path).unwrap_or_default(), path.display());
    let problem = if !is_location(place) || place.starts_with('/') {
        format!("write the place for the backup as {FORMS}")
    } else if place.starts_with("s3:") && key_variables(&key).len() < 2 {
        format!(
            "save the bucket's key as {shown}, in two lines: AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…"
        )
    } else if place.starts_with("sftp:") && !key.contains("PRIVATE KEY") {
        format!("save a private SSH key for that account, without a passphrase, as {shown}")
    } else {
        return Ok(place.into());
    };
    Err(Failure::Usage(format!("{problem}. Nothing was changed.")))
}

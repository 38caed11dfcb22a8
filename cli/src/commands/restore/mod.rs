//! `stead restore`: brings a site back from its offsite backup, onto one empty server. It needs no mesh.
//!
//! **Invariant.** The domain changes last, and only if the pages work. A server that has a site is never touched.

mod closing;
mod domain;
mod output;
mod sets;
mod steps;

use super::protect::vacancy::Vacancy;
use super::shared::change::confirm;
use super::shared::session::{ms, run_to_end};
use crate::exit::{Exit, Failure};
use crate::features::backup::section::{OFFSITE_KEY, OFFSITE_PASSWORD};
use crate::output::{Output, note};
use crate::words::{date, list, size, terminal_safe};
use crate::{arg_values, progress};
use clap::Args;
use output::{Restored, Sets};
use sets::Chosen;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;
use stead_deploy::servers::restore::Restore;
use stead_deploy::servers::{RemoteError, supplies};
use stead_proto::features::backup::offsite::KEY_VARIABLES;
use stead_proto::features::backup::spec::is_location;
use zeroize::Zeroizing;

const AGAIN: &str = "Run the same command again to start over.";
/// For packages, and for the indexes of databases.
const SPARE_BYTES: u64 = 2 << 30;

/// Bring a lost site back from its offsite backup, onto one server
#[derive(Debug, Args)]
#[command(after_long_help = "\
It installs the site's packages, code, images and data on an empty server, starts it, and points the domain there once the pages
work. The result is an ordinary server without stead, which `stead protect` can protect again. Switch the old servers off first.

It needs the place's password in RESTIC_PASSWORD, and for S3 a key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Without them, it
reads offsite.password and offsite.key in this directory. After a break-in, choose a time before it with --at.

It exits with 3 if the main page works, but some data, another name, a unit or the change of the domain does not.

Examples:
  stead restore root@new --from s3:https://s3.example.com/backups
  stead restore root@new --from s3:https://s3.example.com/backups --list
  stead restore root@new --from sftp:me@nas:/backups --at '2027-03-01 14:00' --no-dns")]
pub(super) struct RestoreArgs {
    /// The ssh destination of an empty server
    #[arg(value_name = "DESTINATION")]
    server: String,
    /// The place, as `to` under [offsite] has it
    #[arg(long, value_name = "PLACE")]
    from: String,
    /// Take the last backup up to this time, in UTC unless it has an offset [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = arg_values::moment)]
    at: Option<u64>,
    /// Only list the backups; an empty server gets restic for that
    #[arg(long, conflicts_with = "at")]
    list: bool,
    /// Leave the domain as it is, as for a trial
    #[arg(long)]
    no_dns: bool,
    /// Where visitors reach the server; once for each address [default: that of the destination]
    #[arg(long = "address", value_name = "IP", conflicts_with = "no_dns")]
    addresses: Vec<IpAddr>,
    /// The DNS token, if you have revoked the one in the backup
    #[arg(long, value_name = "FILE", conflicts_with = "no_dns")]
    dns_token: Option<PathBuf>,
    /// Try it although the server has another release of the system
    #[arg(long)]
    allow_other_system: bool,
    /// The ssh command
    #[arg(long, value_name = "COMMAND", env = "STEAD_SSH", default_value = "ssh")]
    ssh: String,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(args: &RestoreArgs, output: &Output) -> Result<Exit, Failure> {
    run_to_end(async {
        tokio::select! {
            ended = Box::pin(restore(args, output)) => ended,
            _ = tokio::signal::ctrl_c() => Err(Failure::Failed(format!("interrupted. {AGAIN}"))),
        }
    })
}

async fn restore(args: &RestoreArgs, output: &Output) -> Result<Exit, Failure> {
    let (begun, location) = (Instant::now(), args.from.trim().trim_end_matches('/'));
    let (password, key) = secrets(location)?;
    let server = Vacancy::of(&args.ssh, &args.server).await?;
    let place = Restore {
        host: &server.host,
        location,
        password: password.trim(),
        key: key.as_deref().map(String::as_str),
    };
    let needed: &[&str] = if args.list { &["restic"] } else { &["restic", "curl"] };
    let missing = supplies::missing_programs(&server.host, needed).await.map_err(failed)?;
    let only_reads = args.list && missing.is_empty();
    if let Some(what) = server.in_use_by.as_ref().filter(|_| !only_reads)
        && !place.is_unfinished().await.map_err(failed)?
    {
        return Err(refused(&format!("{} is not empty: it has {what}. Use a fresh server", args.server)));
    }
    for program in missing {
        progress::during(&format!("installing {program}"), supplies::install(&server.host, &program))
            .await
            .map_err(failed)?;
    }
    let all = progress::during("reading the place", sets::list(&place)).await?;
    if args.list {
        return output.finish(&Sets { sets: all });
    }
    let chosen = Chosen::read(&place, &all, args.at).await?;
    check_fit(args, &server, &chosen)?;
    let addresses =
        if args.addresses.is_empty() { Vec::from_iter(server.address) } else { args.addresses.clone() };
    let names =
        Vec::from_iter(chosen.site.endpoints.values().flat_map(|spec| spec.domains()).map(|(_, name)| name));
    let is_pointed = !args.no_dns && !names.is_empty() && !addresses.is_empty();
    let shown = list(&Vec::from_iter(addresses.iter().map(IpAddr::to_string)));
    let domain = if is_pointed {
        format!("Then {} will point to {shown}.", list(&names))
    } else {
        "The domain stays as it is.".into()
    };
    let question = format!(
        "{} will get the site as it was on {}, and run it with its cron jobs. {domain}",
        args.server,
        date(chosen.data_unix_ms())
    );
    if args.yes {
        note(&question);
    }
    confirm(&question, args.yes).await?;
    progress::show_without_terminal();
    let left_open = Box::pin(closing::close(&server, &chosen)).await?;
    let broken = steps::take_all(&place, &server, &chosen).await?;
    let pointed =
        if is_pointed { domain::point(&chosen, &addresses, args.dns_token.as_deref()).await } else { Ok(()) };
    let mut next_steps = Vec::from_iter(left_open);
    if let Err(why) = &pointed {
        let why = terminal_safe(why);
        next_steps.push(format!("Point {} to {shown} yourself. stead could not: {why}.", list(&names)));
    }
    next_steps.extend(output::repairs(&chosen, &broken));
    let complete = next_steps.is_empty();
    next_steps.extend(output::next_steps(&chosen, server.has_ufw));
    output.finish(&Restored {
        server: args.server.clone(),
        data_unix_ms: chosen.data_unix_ms(),
        pointed: names.iter().filter(|_| is_pointed && pointed.is_ok()).map(|name| (*name).into()).collect(),
        complete,
        next_steps,
        took_ms: ms(begun.elapsed()),
    })
}

/// The password, and the key if the place needs one.
fn secrets(location: &str) -> Result<(Zeroizing<String>, Option<Zeroizing<String>>), Failure> {
    if !is_location(location) {
        return Err(refused(
            "write the place as s3:https://HOST/BUCKET, sftp:USER@HOST:/PATH, or a directory of that server",
        ));
    }
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let file = |name: &str| crate::file::read_text(Path::new(name)).ok();
    let password = variable("RESTIC_PASSWORD").or_else(|| file(OFFSITE_PASSWORD));
    let password = password.ok_or_else(|| {
        refused(&format!("set RESTIC_PASSWORD, or save the password as {OFFSITE_PASSWORD}"))
    })?;
    if location.starts_with('/') {
        return Ok((password.into(), None));
    }
    let lines =
        Vec::from_iter(KEY_VARIABLES.iter().filter_map(|name| Some(format!("{name}={}", variable(name)?))));
    let key = (location.starts_with("s3:") && lines.len() >= 2)
        .then(|| lines.join("\n"))
        .or_else(|| file(OFFSITE_KEY));
    let advice = format!(
        "save the key of that place as {OFFSITE_KEY}. For S3, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY will do"
    );
    Ok((password.into(), Some(key.ok_or_else(|| refused(&advice))?.into())))
}

fn check_fit(args: &RestoreArgs, server: &Vacancy, chosen: &Chosen) -> Result<(), Failure> {
    let (description, bytes) = (&chosen.description, chosen.set.parts().map(|part| part.snapshot.bytes));
    let needed = bytes.fold(SPARE_BYTES, |sum, bytes| sum.saturating_add(bytes.saturating_mul(2)));
    let free = server.free_kb.saturating_mul(1_024);
    let has_units = chosen.site.release.iter().any(|release| !release.units.is_empty());
    if server.machine != description.machine {
        Err(refused(&format!(
            "the server has {}, and the site needs {}",
            server.machine, description.machine
        )))
    } else if server.system != description.system && has_units && !args.allow_other_system {
        let (has, needs) = (&server.system, &description.system);
        Err(refused(&format!(
            "the server has {has}, and the site ran on {needs}. Order a server with that, or add --allow-other-system"
        )))
    } else if free < needed {
        Err(refused(&format!("the server has {} free, and the site needs {}", size(free), size(needed))))
    } else {
        Ok(())
    }
}

fn refused(why: &str) -> Failure {
    Failure::Usage(format!("{}. Nothing was restored.", terminal_safe(why)))
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: RemoteError) -> Failure {
    Failure::Failed(format!("{error}\n{AGAIN}"))
}

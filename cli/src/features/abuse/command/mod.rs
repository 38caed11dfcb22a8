//! `stead abuse-report`: the statement that a provider expects after one of its servers has sent a flood.
//!
//! **Invariant.** Mail goes only to the address under `[abuse]`, and only on request.

mod case;
mod documents;
mod signature;

use crate::agreement::Agreement;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::{file, progress};
use case::Case;
use clap::Args;
use serde::Serialize;
use std::path::{Path, PathBuf};
use stead_node::features::abuse::{AbuseMail, send_abuse_report};
use stead_proto::features::abuse::spec::AbuseSpec;
use stead_proto::site::Site;

/// Write a signed statement about a flood for your provider
#[derive(Debug, Args)]
#[command(after_long_help = "\
The statement has the times and the volume of the flood, how much of it left the server, and what stead did. It is written as text
and as X-ARF, each with a signature by your operator key that `ssh-keygen` can check. It needs [abuse] in site.toml. Read it before
you send it.

Examples:
  stead abuse-report 97                   # a flood, an isolation or a locked server
  stead abuse-report 97 --out ./report --send")]
pub(crate) struct AbuseReportArgs {
    /// The number of the incident, from `stead incidents`
    incident: u64,
    /// The directory for the files [default: abuse-report-INCIDENT]
    #[arg(short, long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Also send them by mail, to the address under [abuse]
    #[arg(long)]
    send: bool,
}

/// `abuse-report`: the statement, and what was done with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct AbuseReport {
    /// The statement for people.
    text: String,
    /// The statement in X-ARF 4.
    xarf: serde_json::Value,
    /// The files that were written.
    files: Vec<String>,
    /// The address that it was sent to; `null` if it was not sent.
    sent_to: Option<String>,
}

impl Document for AbuseReport {
    const KIND: &'static str = "abuse-report";
}

pub(crate) async fn run(session: &Session, args: &AbuseReportArgs) -> Result<Exit, Failure> {
    let operator = session.submitter().map_err(|_| {
        Failure::Usage(
            "the statement is signed with your operator key: give your mesh.toml with --context FILE".into(),
        )
    })?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let case = Case::of(&agreement, state, args.incident)?;
    let spec = state.site.abuse.as_ref().ok_or_else(|| {
        let advice = "add [abuse] with `name` and `contact` to site.toml, then run `stead apply site.toml`";
        Failure::Usage(format!("the statement needs your name and mail address: {advice}"))
    })?;
    let key = operator.operator.clone().into_key();
    let text = documents::text(&case, spec, &signature::public_key(&key.public()));
    let xarf = documents::xarf(&case, spec, &text);
    let json = format!("{xarf:#}\n");
    let files = vec![
        ("xarf.json", json.clone()),
        ("xarf.json.sig", signature::of(&key, &json)),
        ("statement.txt", text.clone()),
        ("statement.txt.sig", signature::of(&key, &text)),
    ];
    let directory = args.out.clone().unwrap_or_else(|| format!("abuse-report-{}", args.incident).into());
    let written = write(&directory, &files)?;
    let sent_to = if args.send {
        Some(send(&state.site, spec, documents::subject(&case), &text, files).await?)
    } else {
        None
    };
    let report = AbuseReport { text, xarf, files: written, sent_to };
    session.output.document(&report, |report| {
        let sent =
            report.sent_to.as_ref().map_or_else(|| "It was not sent.".into(), |to| format!("Sent to {to}."));
        format!("{}\nWritten to {}. {sent}\n", report.text, directory.display())
    })?;
    Ok(exit)
}

fn write(directory: &Path, files: &[(&str, String)]) -> Result<Vec<String>, Failure> {
    let one = |(name, text): &(&str, String)| {
        let path = directory.join(name);
        let written = std::fs::create_dir_all(directory).and_then(|()| file::replace(&path, text.as_bytes()));
        written.map_err(|error| Failure::Failed(format!("cannot write {}: {error}", path.display())))?;
        Ok(path.display().to_string())
    };
    files.iter().map(one).collect()
}

/// Returns the address.
async fn send(
    site: &Site,
    spec: &AbuseSpec,
    subject: String,
    text: &str,
    files: Vec<(&'static str, String)>,
) -> Result<String, Failure> {
    let route = spec.mail.as_ref().and_then(|(to, via)| Some((to.clone(), site.notify.get(via)?.clone())));
    let (to, channel) = route.ok_or_else(|| {
        Failure::Usage(
            "the files are written, but not sent: set `to` under [abuse] to your provider's address".into(),
        )
    })?;
    let mail =
        AbuseMail { to: to.clone(), reply_to: spec.contact.clone(), subject, text: text.into(), files };
    let sending = tokio::task::spawn_blocking(move || {
        send_abuse_report(&channel, &mail).map_err(|error| error.to_string())
    });
    let sent =
        progress::during("sending the mail", sending).await.unwrap_or_else(|error| Err(error.to_string()));
    sent.map(|()| to)
        .map_err(|why| Failure::Failed(format!("the files are written, but cannot be sent: {why}")))
}

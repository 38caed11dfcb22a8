//! One function per command: ask or order, then print.

mod accept;
mod admit;
mod agent;
mod demo;
mod deploy;
mod drill;
mod evidence;
mod init;
mod judging;
mod look;
mod members;
mod metrics;
mod notify;
mod operators;
mod orders;
mod pages;
mod recover;
mod report;
mod session;
mod site;
mod syn;
mod tickets;
mod watch;
mod what_if;
mod wipe;

use crate::args::{Cli, Command, OperatorCommand, SiteCommand};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use session::{Session, on_runtime};

/// Carries out a command.
///
/// # Errors
/// [`Failure`], told so that the operator knows what to do.
pub(crate) fn run(cli: &Cli, output: &Output) -> Result<Exit, Failure> {
    let global = &cli.global;
    let session = || Session::open(global, *output);
    match &cli.command {
        Command::Agent(args) => agent::run(args, output),
        Command::Demo(args) => demo::run(args, global.json),
        Command::SampleSite { name, hang_while } => demo::sample_site(name, hang_while),
        Command::Deploy(args) => deploy::run(args, output),
        Command::HostKey { file } => deploy::host_key(file),
        Command::Init(args) => init::run(args, output),
        Command::Completions { shell } => pages::completions(*shell),
        Command::Man { directory } => pages::man(directory),
        Command::Status => on_runtime(session()?, look::status),
        Command::Nodes => on_runtime(session()?, look::nodes),
        Command::Endpoints => on_runtime(session()?, look::endpoints),
        Command::Services => on_runtime(session()?, look::services),
        Command::Incidents { verify: Some(file), genesis, .. } => {
            evidence::verify(output, file, genesis.as_deref())
        }
        Command::Incidents { id: Some(id), evidence: true, export, .. } => {
            on_runtime(session()?, async |s| evidence::show(s, *id, export.as_deref()).await)
        }
        Command::Incidents { id: Some(id), .. } => {
            on_runtime(session()?, async |s| look::incident(s, *id).await)
        }
        Command::Incidents { id: None, open, .. } => {
            on_runtime(session()?, async |s| look::incidents(s, *open).await)
        }
        Command::Why { endpoint } => on_runtime(session()?, async |s| look::why(s, endpoint).await),
        Command::Cases => on_runtime(session()?, judging::cases),
        Command::Isolate { node, reason, yes, no_wait } => {
            on_runtime(session()?, async |s| judging::isolate(s, node, reason, *yes, !no_wait).await)
        }
        Command::Accept { node, host_key, yes } => {
            on_runtime(session()?, async |s| accept::run(s, node, *host_key, *yes).await)
        }
        Command::Doctor { node } => on_runtime(session()?, async |s| look::doctor(s, node.as_ref()).await),
        Command::Syn { watch: false } => on_runtime(session()?, syn::once),
        Command::Syn { watch: true } => on_runtime(session()?, syn::watch),
        Command::Watch { interval } => on_runtime(session()?, async |s| watch::run(s, *interval).await),
        Command::Operator(OperatorCommand::List) => on_runtime(session()?, operators::list),
        Command::Operator(OperatorCommand::Add(args)) => {
            on_runtime(session()?, async |s| operators::add(s, args).await)
        }
        Command::Operator(OperatorCommand::Remove { name, yes }) => {
            on_runtime(session()?, async |s| operators::remove(s, name, *yes).await)
        }
        Command::Operator(OperatorCommand::Key { file }) => operators::key(output, file),
        Command::Operator(OperatorCommand::Passphrase) => operators::protect(output, global),
        Command::Metrics { output } => {
            on_runtime(session()?, async |s| metrics::run(s, output.as_deref()).await)
        }
        Command::Notify { test: false } => on_runtime(session()?, notify::show),
        Command::Notify { test: true } => on_runtime(session()?, notify::test),
        Command::Report(args) => on_runtime(session()?, async |s| report::run(s, args).await),
        Command::Move { endpoint, to, no_wait } => {
            on_runtime(session()?, async |s| orders::move_to(s, endpoint, to, !no_wait).await)
        }
        Command::Drill(args) => on_runtime(session()?, async |s| drill::run(s, args).await),
        Command::Drain { node, no_wait } => {
            on_runtime(session()?, async |s| orders::drain(s, node, !no_wait).await)
        }
        Command::Undrain { node } => on_runtime(session()?, async |s| orders::undrain(s, node).await),
        Command::Admit(args) => on_runtime(session()?, async |s| admit::run(s, args, None).await),
        Command::Readmit { admit, probation } => {
            on_runtime(session()?, async |s| admit::run(s, admit, Some(*probation)).await)
        }
        Command::Invite(args) => on_runtime(session()?, async |s| tickets::invite(s, args).await),
        Command::Join(args) => {
            let (session, ticket) = tickets::session(*output, global, args)?;
            on_runtime(session, async |s| tickets::join(s, &ticket, args).await)
        }
        Command::Remove(args) => on_runtime(session()?, async |s| members::remove(s, args).await),
        Command::Role { node, role, no_wait } => {
            on_runtime(session()?, async |s| members::set_role(s, node, (*role).into(), !no_wait).await)
        }
        Command::WhatIf(args) => on_runtime(session()?, async |s| what_if::run(s, args).await),
        Command::Recover(args) => {
            on_runtime(session()?, async |s| recover::run(s, args.check, args.yes).await)
        }
        Command::Apply(args) => {
            let file = crate::site_file::SiteFile::load(&args.file).map_err(Failure::Problems)?;
            if args.check && !Session::has_mesh(global) {
                return site::sound(output, args, &file);
            }
            on_runtime(session()?, async |s| site::apply(s, args, &file).await)
        }
        Command::Site(SiteCommand::Show { version }) => {
            on_runtime(session()?, async |s| site::show(s, *version).await)
        }
        Command::Site(SiteCommand::History) => on_runtime(session()?, site::history),
        Command::Site(SiteCommand::Rollback { version }) => {
            on_runtime(session()?, async |s| site::rollback(s, *version).await)
        }
    }
}

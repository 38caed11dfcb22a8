//! The commands. Each has a file or folder with its arguments, help, query, JSON type and text output.
//!
//! What several commands need is in [`shared`]; what several commands print is in [`crate::show`].

mod admit;
#[cfg(target_os = "linux")]
mod agent;
mod apply;
mod away;
mod cases;
#[cfg(target_os = "linux")]
mod companions;
mod completions;
mod demo;
mod deploy;
mod doctor;
mod drain;
mod drill;
mod endpoints;
pub mod help;
mod host_key;
mod incidents;
mod init;
mod inspect;
mod invite;
mod isolate;
mod join;
mod man;
mod metrics;
mod move_endpoint;
mod nodes;
mod operator;
mod protect;
mod recover;
mod remove;
mod report;
mod restore;
mod role;
mod services;
pub(crate) mod shared;
mod site;
mod status;
mod syn;
#[cfg(target_os = "linux")]
mod try_checks;
mod undo;
mod unprotect;
mod watch;
mod what_if;
mod why;

use crate::exit::{CODES, Exit, Failure};
#[cfg(target_os = "linux")]
use crate::features::jobs;
use crate::features::{abuse, backup, database, files, firewall, integrity, notify, release};
use crate::output::Output;
use clap::{Parser, Subcommand};
use deploy::DeployArgs;
use shared::session::{Global, Session, on_runtime};

/// Automatic failover for a small web site: always served by a healthy server.
#[derive(Debug, Parser)]
#[command(name = "stead", version, after_long_help = CODES, max_term_width = 100, infer_subcommands = false)]
#[command(disable_help_subcommand = true, arg_required_else_help = true)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    pub(crate) global: Global,
}

// The help of each command is on its argument type.
#[derive(Debug, Subcommand)]
enum Command {
    #[cfg(target_os = "linux")]
    Agent(agent::AgentArgs),
    Demo(demo::DemoArgs),
    SampleSite(demo::SampleSiteArgs),
    Protect(Box<protect::ProtectArgs>),
    Deploy(DeployArgs),
    #[cfg(target_os = "linux")]
    Forwarder(companions::ForwarderArgs),
    #[cfg(target_os = "linux")]
    Relay(companions::RelayArgs),
    #[cfg(target_os = "linux")]
    Helper(companions::HelperArgs),
    #[cfg(target_os = "linux")]
    GuardJobs(jobs::command::GuardJobsArgs),
    #[cfg(target_os = "linux")]
    IfHolder(jobs::command::IfHolderArgs),
    HostKey(host_key::HostKeyArgs),
    #[cfg(target_os = "linux")]
    TryChecks(try_checks::TryChecksArgs),
    Init(init::InitArgs),
    Status(status::StatusArgs),
    Nodes(nodes::NodesArgs),
    Endpoints(endpoints::EndpointsArgs),
    Services(services::ServicesArgs),
    Incidents(incidents::IncidentsArgs),
    Why(why::WhyArgs),
    Syn(syn::SynArgs),
    Cases(cases::CasesArgs),
    Doctor(doctor::DoctorArgs),
    Move(move_endpoint::MoveArgs),
    Drill(drill::DrillArgs),
    Drain(drain::DrainArgs),
    Undrain(drain::UndrainArgs),
    Admit(admit::AdmitArgs),
    Invite(invite::InviteArgs),
    Join(join::JoinArgs),
    Remove(remove::RemoveArgs),
    Unprotect(unprotect::UnprotectArgs),
    Isolate(isolate::IsolateArgs),
    Accept(integrity::command::AcceptArgs),
    Inspect(inspect::InspectArgs),
    Undo(undo::UndoArgs),
    Readmit(admit::ReadmitArgs),
    Role(role::RoleArgs),
    WhatIf(what_if::WhatIfArgs),
    Recover(recover::RecoverArgs),
    Restore(restore::RestoreArgs),
    #[cfg(target_os = "linux")]
    ExportSite(protect::export::ExportArgs),
    Apply(apply::ApplyArgs),
    Sync(release::command::SyncArgs),
    #[cfg(target_os = "linux")]
    InstallRelease(release::install::InstallReleaseArgs),
    Rehearse(release::rehearsals::RehearseArgs),
    #[cfg(target_os = "linux")]
    RestrictServer(crate::features::restrictions::command::RestrictServerArgs),
    #[cfg(target_os = "linux")]
    RunRehearsal(release::run_rehearsal::RunRehearsalArgs),
    #[command(subcommand)]
    Site(site::SiteCommand),
    #[command(subcommand)]
    Database(database::command::DatabaseCommand),
    #[command(subcommand)]
    Backup(backup::command::BackupCommand),
    #[command(subcommand)]
    Files(files::command::FilesCommand),
    #[command(subcommand)]
    Firewall(firewall::command::FirewallCommand),
    Watch(watch::WatchArgs),
    #[command(subcommand)]
    Operator(operator::OperatorCommand),
    Metrics(metrics::MetricsArgs),
    Notify(notify::command::NotifyArgs),
    Report(report::ReportArgs),
    Away(away::AwayArgs),
    AbuseReport(abuse::command::AbuseReportArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
    Help(help::HelpArgs),
}

pub(crate) fn run(cli: &Cli, output: &Output) -> Result<Exit, Failure> {
    let global = &cli.global;
    let session = || Session::open(global, *output);
    match &cli.command {
        #[cfg(target_os = "linux")]
        Command::Agent(args) => agent::run(args, output),
        Command::Demo(args) => demo::run(args, global.json),
        Command::SampleSite(args) => demo::sample_site(args),
        Command::Protect(args) => protect::run(args, global, output),
        Command::Deploy(args) => deploy::run(args, global, output),
        #[cfg(target_os = "linux")]
        Command::Forwarder(_) => companions::run("forwarder", stead_node::features::forwarding::run),
        #[cfg(target_os = "linux")]
        Command::Relay(_) => companions::run("relay", stead_node::features::database::relay::run),
        #[cfg(target_os = "linux")]
        Command::Helper(args) => companions::run("helper", || stead_node::run_helper(&args.kind)),
        #[cfg(target_os = "linux")]
        Command::GuardJobs(args) => jobs::command::guard_jobs(args),
        #[cfg(target_os = "linux")]
        Command::IfHolder(args) => jobs::command::if_holder(args),
        Command::HostKey(args) => host_key::run(args),
        #[cfg(target_os = "linux")]
        Command::TryChecks(_) => try_checks::run(),
        Command::Init(args) => init::run(args, output),
        Command::Status(args) => status::run(args, global, output),
        Command::Nodes(args) => on_runtime(session()?, async |s| nodes::run(s, args).await),
        Command::Endpoints(_) => on_runtime(session()?, endpoints::run),
        Command::Services(_) => on_runtime(session()?, services::run),
        Command::Incidents(args) => incidents::run(args, global, output),
        Command::Why(args) => on_runtime(session()?, async |s| why::run(s, args).await),
        Command::Syn(args) => on_runtime(session()?, async |s| syn::run(s, args).await),
        Command::Cases(_) => on_runtime(session()?, cases::run),
        Command::Doctor(args) => on_runtime(session()?, async |s| doctor::run(s, args).await),
        Command::Move(args) => on_runtime(session()?, async |s| move_endpoint::run(s, args).await),
        Command::Drill(args) => {
            on_runtime(session()?, async |s| s.output.finish(&drill::run(s, args).await?))
        }
        Command::Drain(args) => {
            on_runtime(session()?, async |s| s.output.finish(&drain::drain(s, args).await?))
        }
        Command::Undrain(args) => {
            on_runtime(session()?, async |s| s.output.finish(&drain::undrain(s, &args.node).await?))
        }
        Command::Admit(args) => on_runtime(session()?, async |s| admit::run(s, args, None).await),
        Command::Invite(args) => on_runtime(session()?, async |s| invite::run(s, args).await),
        Command::Join(args) => join::run(args, global, output),
        Command::Remove(args) => on_runtime(session()?, async |s| remove::run(s, args).await),
        Command::Unprotect(args) => unprotect::run(args, global, output),
        Command::Isolate(args) => on_runtime(session()?, async |s| isolate::run(s, args).await),
        Command::Accept(args) => on_runtime(session()?, async |s| integrity::command::run(s, args).await),
        Command::Undo(args) => on_runtime(session()?, async |s| undo::run(s, args).await),
        Command::Readmit(args) => {
            on_runtime(session()?, async |s| admit::run(s, &args.admit, Some(args.probation)).await)
        }
        Command::Role(args) => on_runtime(session()?, async |s| role::run(s, args).await),
        Command::WhatIf(args) => on_runtime(session()?, async |s| what_if::run(s, args).await),
        Command::Recover(args) => on_runtime(session()?, async |s| recover::run(s, args).await),
        Command::Apply(args) => apply::run(args, global, output),
        Command::Restore(args) => restore::run(args, output),
        #[cfg(target_os = "linux")]
        Command::ExportSite(args) => protect::export::run(args),
        Command::Sync(args) => {
            on_runtime(session()?, async |s| release::command::run_and_print(s, args).await)
        }
        Command::Rehearse(_) => {
            on_runtime(session()?, async |s| s.output.finish(&release::rehearsals::run(s).await?))
        }
        #[cfg(target_os = "linux")]
        Command::RestrictServer(args) => crate::features::restrictions::command::run(args),
        #[cfg(target_os = "linux")]
        Command::RunRehearsal(args) => release::run_rehearsal::run(args),
        #[cfg(target_os = "linux")]
        Command::InstallRelease(args) => release::install::run(args),
        Command::Site(args) => on_runtime(session()?, async |s| site::run(s, args).await),
        Command::Backup(args) => on_runtime(session()?, async |s| backup::command::run(s, args).await),
        Command::Database(args) => on_runtime(session()?, async |s| database::command::run(s, args).await),
        Command::Files(args) => on_runtime(session()?, async |s| files::command::run(s, args).await),
        Command::Firewall(args) => on_runtime(session()?, async |s| firewall::command::run(s, args).await),
        Command::Inspect(args) => on_runtime(session()?, async |s| inspect::run(s, args).await),
        Command::Watch(args) => on_runtime(session()?, async |s| watch::run(s, args).await),
        Command::Operator(args) => operator::run(args, global, output),
        Command::Metrics(args) => on_runtime(session()?, async |s| metrics::run(s, args).await),
        Command::Notify(args) => on_runtime(session()?, async |s| notify::command::run(s, args).await),
        Command::Report(args) => on_runtime(session()?, async |s| report::run(s, args).await),
        Command::Away(args) => away::run(args, global, output),
        Command::AbuseReport(args) => on_runtime(session()?, async |s| abuse::command::run(s, args).await),
        Command::Completions(args) => completions::run(args),
        Command::Man(args) => man::run(args),
        Command::Help(args) => help::run(args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Agreement;
    use crate::commands::incidents::Incidents;
    use crate::commands::nodes::Nodes;
    use crate::commands::services::Services;
    use crate::json::{Document, Done};
    use crate::render::{self, Paint};
    use crate::{sample, view};
    use clap::CommandFactory;
    use std::path::Path;

    #[test]
    fn the_arguments_fit_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_two_examples_in_its_help() {
        fn visit(command: &clap::Command) {
            for sub in command.get_subcommands() {
                let help = sub.get_after_long_help().map(ToString::to_string).unwrap_or_default();
                let examples = help.lines().filter(|line| line.trim_start().starts_with("stead ")).count();
                assert!(examples >= 2, "{}", sub.get_name());
                visit(sub);
            }
        }
        visit(&Cli::command());
    }

    #[test]
    fn check_and_dry_run_both_work_wherever_one_does() {
        fn visit(command: &clap::Command) -> usize {
            let longs = command
                .get_arguments()
                .flat_map(|arg| arg.get_long_and_visible_aliases().unwrap_or_default());
            let count = longs.filter(|long| ["check", "dry-run"].contains(long)).count();
            assert_ne!(count, 1, "{}", command.get_name());
            count / 2 + command.get_subcommands().map(visit).sum::<usize>()
        }
        assert_eq!(visit(&Cli::command()), 8);
    }

    /// The source of a command, with the files in its folder.
    fn source_of(command: &str) -> String {
        let module = match command {
            "accept" => "features/integrity/command".into(),
            "sync" => "features/release/command".into(),
            "abuse-report" => "features/abuse/command".into(),
            "backup" | "database" | "files" | "firewall" | "notify" => format!("features/{command}/command"),
            _ => format!("commands/{}", command.replace('-', "_")),
        };
        let module = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module);
        let inside = std::fs::read_dir(&module).into_iter().flatten().map(|entry| entry.unwrap().path());
        let files = inside.chain([module.with_extension("rs")]);
        files.filter_map(|file| std::fs::read_to_string(file).ok()).collect()
    }

    #[test]
    fn every_command_that_asks_accepts_yes() {
        fn accepts_yes(command: &clap::Command) -> bool {
            let is_yes = |arg: &clap::Arg| {
                arg.get_long() == Some("yes") || arg.get_all_aliases().is_some_and(|all| all.contains(&"yes"))
            };
            command.get_arguments().any(is_yes) || command.get_subcommands().any(accepts_yes)
        }
        let mut asking = Vec::new();
        for command in Cli::command().get_subcommands() {
            let (name, source) = (command.get_name(), source_of(command.get_name()));
            for function in ["confirm(", "agrees(question", "trial::run(", "read_line("] {
                for call in source.split(function).skip(1).filter_map(|rest| rest.split(".await").next()) {
                    assert!(accepts_yes(command), "{name} calls {function}…), and has no --yes");
                    assert!(!call.contains("false"), "{name} ignores --yes in {function}{call}");
                    asking.push(name.to_owned());
                }
            }
        }
        assert!(
            ["accept", "apply", "database", "deploy", "isolate", "site"]
                .iter()
                .all(|name| asking.contains(&(*name).into())),
            "{asking:?}"
        );
        for line in [
            "database promote main --on b",
            "database replace main --on b",
            "site rollback",
            "operator remove bob",
            "demo",
        ] {
            assert!(Cli::try_parse_from(format!("stead {line} --yes").split(' ')).is_ok(), "{line}");
        }
    }

    #[test]
    fn lists_of_nodes_services_and_incidents() {
        let answers = sample::holding_page();
        let agreement = Agreement::of(&answers);
        let state = agreement.state().unwrap();
        let all = [
            nodes::render(&view::nodes(&agreement), Paint::Plain),
            services::render(&view::services(&agreement), Paint::Plain),
            render::incidents(&view::incidents(state), Paint::Plain, sample::NOW_UNIX_MS),
            render::incident(&view::incidents(state)[1], Paint::Plain, sample::NOW_UNIX_MS),
        ];
        insta::assert_snapshot!(all.join("\n"));
    }

    #[test]
    fn the_json_of_lists_and_orders_keeps_its_shape() {
        let answers = sample::holding_page();
        let agreement = Agreement::of(&answers);
        let state = agreement.state().unwrap();
        let (incidents, services) = (view::incidents(state), view::services(&agreement));
        let all = [
            Nodes { nodes: Vec::new() }.to_json(),
            Services { services }.to_json(),
            Incidents { incidents }.to_json(),
            sample_done().to_json(),
        ];
        insta::assert_snapshot!(all.map(|json| format!("{json:#}")).join("\n"));
    }

    #[test]
    fn an_order_says_what_was_committed_and_what_is_missing() {
        insta::assert_snapshot!(render::done(&Done { carried_out: Some(false), ..sample_done() }));
    }

    fn sample_done() -> Done {
        Done {
            act: "move".into(),
            text: "www is moved to b".into(),
            index: Some(121),
            site_version: None,
            took_ms: 12,
            carried_out: None,
        }
    }
}

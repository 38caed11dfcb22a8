//! Starts the features.

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::base::config::Config;
use crate::base::identity::Identity;
use crate::features::{
    Calls, Context, Links, Reads, absence, access, backup, certificates, configuration, database, files,
    firewall, integrity, jobs, locks, notify, placement, rebuild, release, restrictions, secret_files,
    status_page,
};
use crate::transport::Transport;

/// What only some features need, and a simulated agent lacks.
pub(crate) struct Server<'a> {
    pub(crate) config: &'a Config,
    pub(crate) identity: &'a Identity,
    pub(crate) transport: &'a Transport,
    /// The stable name of this agent's kernel objects.
    pub(crate) instance: &'a str,
    pub(crate) calls: Calls,
}

/// Starts the features that run by themselves. None of them ends before the agent.
pub(crate) fn start(
    context: &Context,
    server: Server<'_>,
    links: &Links,
    reads: Reads,
    tasks: &mut JoinSet<()>,
) {
    let Server { config, identity, transport, instance, calls } = server;
    tasks.spawn(absence::accounting::run(context.clone()));
    tasks.spawn(absence::disks::run(context.clone()));
    tasks.spawn(absence::full_disk::run(context.clone()));
    tasks.spawn(absence::logins::run(context.clone()));
    tasks.spawn(access::run(context.clone()));
    let mirrors = files::Mirrors::default();
    tasks.spawn(backup::run(
        context.clone(),
        calls.dumps,
        reads.dumps,
        links.snapshots.clone(),
        mirrors.clone(),
    ));
    tasks.spawn(certificates::run(context.clone(), links.certificate_claims.clone(), links.tls_keys.clone()));
    tasks.spawn(configuration::run(context.clone()));
    tasks.spawn(
        database::Databases::new(
            context.clone(),
            config,
            identity,
            links.database_peers.subscribe(),
            links.is_shutting_down.subscribe(),
            links.held.subscribe(),
        )
        .run(),
    );
    let (permit_changes, permits) = watch::channel(());
    let orders =
        files::Orders { held: links.held.subscribe(), handovers: links.handovers.subscribe(), permits };
    tasks.spawn(files::run(context.clone(), calls.files, reads.files, orders, mirrors));
    tasks.spawn(
        firewall::Keeper::new(
            context.clone(),
            config,
            instance,
            transport.clone(),
            links.bans.subscribe(),
            links.findings.clone(),
        )
        .run(),
    );
    tasks.spawn(restrictions::keeper::run(restrictions::keeper::Keeper::new(
        context.clone(),
        config,
        instance,
        transport.clone(),
        links.findings.clone(),
        links.restrictions.clone(),
    )));
    tasks.spawn(integrity::run(context.clone(), links.findings.clone()));
    tasks.spawn(jobs::run(context.clone(), links.jobs.subscribe(), permit_changes));
    tasks.spawn(locks::run(context.clone()));
    tasks.spawn(notify::heartbeat::run(context.clone()));
    tasks.spawn(placement::run(context.clone(), links.held.subscribe()));
    tasks.spawn(rebuild::run(context.clone(), identity.clone()));
    tasks.spawn(release::run(context.clone(), calls.release, reads.release, links.comparisons.clone()));
    tasks.spawn(secret_files::run(context.clone(), links.missing_files.clone()));
    tasks.spawn(status_page::run(context.clone(), links.tls_keys.clone()));
}

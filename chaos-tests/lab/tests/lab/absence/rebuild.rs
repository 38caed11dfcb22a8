//! Configuration files that are rolled out and back, and a server that is replaced.

use std::fs;

use stead_deploy::lab::LabHost;
use stead_deploy::lab::process::Process;
use stead_lab::bad_input::TestMesh;
use stead_proto::features::rebuild::RebuildStage;
use stead_proto::incident::IncidentKind;
use stead_proto::order::Act;
use stead_proto::state::State;
use stead_test_attribute::needs;

use super::{STEAD, WITHIN, add_to_site, launch, until, write_script};

/// The sample site hangs while its configuration is `wrong`. The reload finds its node by the agent's command line.
fn configure(mesh: &TestMesh, more: &str) {
    let directory = &mesh.stage.directory;
    fs::create_dir(directory.join("web")).unwrap();
    fs::write(directory.join("web/site.conf"), "good\n").unwrap();
    let reload = directory.join("reload");
    write_script(
        &reload,
        "cd \"$(dirname \"$(tr '\\0' '\\n' < /proc/$PPID/cmdline | grep agent.toml)\")\"\n\
         cat files/web/site.conf >> reloads\n\
         if grep -q wrong files/web/site.conf; then touch hang; else rm -f hang; fi",
    );
    add_to_site(
        mesh,
        &format!("[files.web]\nfrom = 'web'\nreload = {{ command = ['/bin/sh', {reload:?}] }}\n{more}"),
    );
}

fn is_rolled_out(state: &State) -> bool {
    state.rollouts.values().any(|rollout| rollout.stable.digest == rollout.digest)
}

fn has_line(state: &State, text: &str) -> bool {
    state.incidents.iter().flat_map(|incident| &incident.lines).any(|line| line.to_string().contains(text))
}

#[needs(root)]
#[test]
fn wrong_configuration_files_fail_on_one_server_and_are_rolled_back() {
    let mut mesh = launch(3, 0);
    configure(&mesh, "");
    until(&mut mesh, "all servers have the files", is_rolled_out);

    fs::write(mesh.stage.directory.join("web/site.conf"), "wrong\n").unwrap();
    let site = mesh.stage.directory.join("site.toml");
    let checked = mesh.ask(&["apply", site.to_str().unwrap(), "--check"]).unwrap().told().unwrap().text;
    assert!(checked.contains("-good\n+wrong"), "{checked}");
    mesh.done(&["apply", site.to_str().unwrap()]).unwrap();
    until(&mut mesh, "the rollout fails", |state| has_line(state, "service web fails"));

    let mut reloads = [0, 1, 2].map(|i| fs::read_to_string(mesh.home(i).unwrap().join("reloads")).unwrap());
    reloads.sort();
    assert_eq!(reloads, ["good\n", "good\n", "good\nwrong\ngood\n"]);
    mesh.done(&["site", "rollback"]).unwrap();
    let kind = IncidentKind::Configuration("web".parse().unwrap());
    until(&mut mesh, "the incident is closed", |state| state.incidents.open(&kind).is_none());
}

#[needs(root)]
#[test]
fn an_isolated_server_is_replaced_by_a_new_machine_that_then_serves() {
    let mut mesh = launch(3, 1);
    let directory = mesh.stage.directory.clone();
    let [rent, secrets, user_data] = ["rent", "secrets", "user-data"].map(|name| directory.join(name));
    // The provider is down at the first request.
    write_script(
        &rent,
        &format!("mkdir {rent:?}.tried && echo unavailable && exit 1\ncp \"$4\" {user_data:?}"),
    );
    fs::create_dir(&secrets).unwrap();
    fs::write(secrets.join("dns.token"), "s3cret").unwrap();
    mesh.apply(|text| text.replace("promote_after = \"30s\"", "promote_after = \"1s\"")).unwrap();
    let setup = format!("echo 'installed' > {}/setup.log", directory.display());
    configure(
        &mesh,
        &format!(
            "[rebuild]\nby = 'c'\nexec = ['/bin/sh', {rent:?}]\nsecrets = {secrets:?}\nsetup = {setup:?}"
        ),
    );
    let started = mesh.ask(&["away", "3w", "--start", "--rdap", "off"]).unwrap().told().unwrap().text;
    assert!(started.contains("Your absence has begun"), "{started}");

    let old = mesh.stage.players[1].id;
    mesh.commit(0, &Act::Isolate { node: old, reason: "hostile".into() }).unwrap();
    let stage = |state: &State| state.rebuilds.last().map(|rebuild| rebuild.stage);
    let state = until(&mut mesh, "the machine is created", |state| {
        matches!(stage(state), Some(RebuildStage::Created { .. }))
    });
    assert!(has_line(&state, "c keeps trying: status 1: unavailable"));
    assert!(!fs::read_to_string(&user_data).unwrap().contains("s3cret"));
    boot(&mut mesh, &user_data);

    let state = until(&mut mesh, "only the application is missing", |state| {
        has_line(state, "until it has healthy services")
    });
    let new = state.member_named("b").unwrap().id;
    assert!(new != old && !state.candidates().contains(&new));
    mesh.stage.start_site(3).unwrap();
    until(&mut mesh, "the new server has replaced the old one", |state| {
        stage(state) == Some(RebuildStage::Done(new))
            && state.config.voters.contains(&new)
            && state.plans.values().any(|plan| plan.seats.iter().any(|seat| seat.node == new))
            && is_rolled_out(state)
    });
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    assert_eq!(
        ["setup.log", "new/dns.token", "new/files/web/site.conf"].map(read),
        ["installed\n", "s3cret", "good\n"]
    );
    mesh.done(&["move", "www", "--to", "b"]).unwrap();
    mesh.stage
        .until("the new server serves", WITHIN, |stage| (stage.holder() == Some(3)).then_some(()))
        .unwrap();
    let report = mesh.ask(&["report", "--html"]).unwrap().told().unwrap().text;
    let says = ["rebuild of b", "1 server was rebuilt", "b was replaced on"];
    assert!(says.iter().all(|words| report.contains(words)), "{report}");
    mesh.done(&["away", "--end"]).unwrap();
}

/// Runs the user data on the spare host, as cloud-init would. The lab stands in for systemd and for /etc/stead.
fn boot(mesh: &mut TestMesh, user_data: &std::path::Path) {
    let [programs, home, log] = ["bin", "new", "boot.log"].map(|name| mesh.stage.directory.join(name));
    fs::create_dir(&programs).unwrap();
    write_script(&programs.join("stead"), &format!("exec {STEAD:?} \"$@\" --uplink eth0 --out {home:?}"));
    write_script(&programs.join("systemctl"), "echo \"systemctl $*\"");
    let (host, path) = (
        mesh.stage.lab.namespace(LabHost::Node(3)).unwrap(),
        format!("{}:/usr/bin:/bin", programs.display()),
    );
    let mut cloud_init =
        Process::start(host, &["/bin/sh", user_data.to_str().unwrap()], &[("PATH", &path)], &log).unwrap();
    let ended = cloud_init.wait(WITHIN);
    assert!(
        ended.is_ok_and(|status| status.success()) && cloud_init.log_tail().contains("enable --now stead"),
        "{}",
        cloud_init.log_tail()
    );
    let state = until(mesh, "the new server is a member", |state| state.rebuilds[0].stage.server().is_some());
    crate::membership::use_directory(mesh, 3, "b", state.member_named("b").unwrap().id, home);
    mesh.stage.start_agent(3).unwrap();
}

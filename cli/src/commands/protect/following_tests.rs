//! What follows without a signature, on typical servers.

use super::plan::Plan;
use super::plan_for;
use super::tests::{container, shop, site_of, survey};
use serde_json::{Value, json};
use stead_proto::features::release::spec::Follow;

const APP: &str =
    "unit|shop.service|1|shop.service|gunicorn\nlistener|tcp|*|443|shop.service\nname|www.example.org
uses|shop.service|/srv/shop\nplace|/srv/shop|d|0|0|9|90|1\nunit|cron.service|0|cron.service|cron\n";
const AS_USER: &str = "unprivileged|shop.service|shop\n";

fn written(plan: &Plan) -> Follow {
    site_of(plan).site.release.unwrap().follow.unwrap()
}

fn of_unit(lines: &str) -> (Follow, String) {
    let plan = plan_for(&survey(&format!("{APP}{lines}")), None, &[]);
    (written(&plan), plan.notes.concat())
}

/// The application of the Compose shop has this `HostConfig` and these mounts.
fn of_project(host_config: &Value, mounts: &Value) -> Follow {
    let mut app = container("shop-app-1", Some("app"), "shop");
    (app["HostConfig"], app["Mounts"]) = (host_config.clone(), mounts.clone());
    let lines = format!(
        "docker|/var/lib/docker\nproject|shop|/srv/shop|1|{}|--file|/srv/shop/compose.yaml\ncontainer|{app}\ncontainer|{}
         image|shop|sha256:same\nimage|postgres:17-alpine|sha256:same",
        shop(),
        container("shop-db-1", Some("db"), "postgres:17-alpine")
    );
    written(&plan_for(&survey(&lines), None, &[]))
}

#[test]
fn the_code_of_a_unit_follows_unless_root_runs_it() {
    assert_eq!(Vec::from_iter(of_unit(AS_USER).0.paths), ["/srv/shop"]);
    for (lines, cause) in [
        (String::new(), "shop.service runs as root"),
        (format!("{AS_USER}like-root|shop"), "can become root"),
        (
            format!("{AS_USER}cron-text|/etc/cron.d/a|@daily root python3 /srv/shop/manage.py"),
            "makes root run",
        ),
    ] {
        let (follow, notes) = of_unit(&lines);
        assert!(follow.paths.is_empty() && notes.contains(cause), "{follow:?} {notes}");
    }
}

#[test]
fn a_shell_script_of_root_and_a_file_of_nginx_are_exceptions() {
    let lines = "cron-text|/etc/cron.d/a|@daily root /srv/shop/tidy.sh\ncron-text|/srv/shop/tidy.sh|#!/bin/sh
        read-by-root|/srv/shop/nginx.conf\nread-by-root|/etc/nginx/mime.types";
    let (follow, _) = of_unit(&format!("{AS_USER}{lines}"));
    assert_eq!(
        (follow.paths.len(), Vec::from_iter(follow.except)),
        (1, ["/srv/shop/nginx.conf", "/srv/shop/tidy.sh"].map(String::from).into())
    );
}

#[test]
fn a_project_follows_without_its_compose_files_and_its_database() {
    let follow = of_project(&json!({ "CapAdd": ["NET_BIND_SERVICE"] }), &json!([]));
    assert_eq!(Vec::from_iter(&follow.images), ["shop:latest"]);
    assert!(
        follow.has(b"/srv/shop/app.py")
            && !follow.has(b"/srv/shop/compose.yaml")
            && !follow.has(b"/srv/shop/.env")
    );
}

#[test]
fn nothing_follows_into_a_container_that_could_become_root_on_the_server() {
    let mount = |source: &str, is_writable: bool| json!([{ "Type": "bind", "Source": source, "Destination": "/a", "RW": is_writable }]);
    for (host_config, mounts) in [
        (json!({ "Privileged": true }), json!([])),
        (json!({ "CapAdd": ["cap_sys_admin"] }), json!([])),
        (json!({ "PidMode": "host" }), json!([])),
        (json!({}), mount("/var/run/docker.sock", false)),
        (json!({}), mount("/srv/shop", true)),
    ] {
        assert_eq!(of_project(&host_config, &mounts), Follow::default(), "{host_config} {mounts}");
    }
}

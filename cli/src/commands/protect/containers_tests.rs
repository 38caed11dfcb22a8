//! Plans for containers whose mounts only Docker knows: those of `docker run`, and volumes without a name.

use super::growth::with_redeployed;
use super::overrides::Managed;
use super::plan::{Fate, Plan};
use super::steps::has_more;
use super::survey::Survey;
use super::tests::{container, shop, site_of, survey};
use super::{networks, plan_for, recipe};
use serde_json::{Value, json};

const HOME: &str = "/srv/deploy";

fn bind(source: &str, target: &str) -> Value {
    json!({ "Type": "bind", "Source": source, "Destination": target, "RW": true })
}

fn volume(name: &str, target: &str) -> Value {
    let source = format!("/var/lib/docker/volumes/{name}/_data");
    json!({ "Type": "volume", "Name": name, "Driver": "local", "Source": source, "Destination": target, "RW": true })
}

fn with_mounts(mut container: Value, mounts: &[Value]) -> Value {
    container["Mounts"] = mounts.into();
    container
}

fn surveyed(containers: &[Value], lines: &str) -> (Survey, Plan) {
    let line = |it: &Value| {
        format!("container|{it}\nimage|{}|sha256:same\n", it["Config"]["Image"].as_str().unwrap())
    };
    let containers = String::from_iter(containers.iter().map(line));
    let survey = survey(&format!("docker|/var/lib/docker\nname|www.example.org\n{containers}{lines}"));
    let plan = plan_for(&survey, None, &[]);
    (survey, plan)
}

/// The shop's project, with one more service.
fn shop_with(service: &Value, mounts: &[Value], lines: &str) -> (Survey, Plan) {
    let mut config = shop();
    config["services"]["more"] = service.clone();
    let containers = [
        container("shop-app-1", Some("app"), "shop"),
        container("shop-db-1", Some("db"), "postgres:17-alpine"),
        with_mounts(container("shop-more-1", Some("more"), service["image"].as_str().unwrap()), mounts),
    ];
    surveyed(
        &containers,
        &format!("project|shop|/srv/shop|1|{config}|--file|/srv/shop/compose.yaml\n{lines}"),
    )
}

fn kamal(version: &str) -> Vec<Value> {
    let mut proxy =
        with_mounts(container("kamal-proxy", None, "kamal-proxy:1"), &[volume("proxy", "/state")]);
    proxy["HostConfig"] = json!({ "PortBindings": { "443/tcp": [{ "HostIp": "", "HostPort": "443" }] } });
    let assets =
        bind(&format!("{HOME}/.kamal/apps/shop/assets/volumes/web-{version}"), "/rails/public/assets");
    let mut web = container(&format!("shop-web-{version}"), None, &format!("ann/shop:{version}"));
    web["Config"]["Labels"] = json!({ "service": "shop", "role": "web", "destination": "" });
    let endpoint = json!({ "IPAMConfig": { "IPv4Address": "10.7.1.9" }, "IPPrefixLen": 16 });
    web["NetworkSettings"] = json!({ "Networks": { "kamal": endpoint } });
    let database = with_mounts(
        container("shop-db", None, "postgres:17"),
        &[bind("/srv/db", "/var/lib/postgresql/data")],
    );
    vec![with_mounts(web, &[volume("storage", "/rails/storage"), assets]), database, proxy]
}

fn fate_of<'a>(plan: &'a Plan, path: &str) -> &'a Fate {
    &plan.places.iter().find(|place| place.path == path).unwrap_or_else(|| panic!("{path}: {plan:?}")).fate
}

#[test]
fn containers_of_docker_run_become_jobs_with_their_data_and_definitions() {
    let (survey, plan) = surveyed(&kamal("aa"), "");
    assert_eq!(plan.uncovered().count() + plan.obstacles.len(), 0, "{plan:?}");
    let site = site_of(&plan).site;
    let copied = Vec::from_iter(site.copied_paths()).join(" ").replace("/var/lib/docker/volumes/", "");
    assert_eq!(copied, format!("{HOME}/.kamal /var/lib/stead-definitions /srv/db proxy/_data storage/_data"));
    assert_eq!(networks::made_by_hand(&survey, &site), [["--subnet=10.7.0.0/16", "--", "kamal"]]);
    let recipe = recipe::of(&site, &survey);
    assert_eq!(recipe.commands.last().unwrap().join(" "), "docker start -- kamal-proxy shop-db shop-web-aa");
    assert_eq!(recipe.files.len(), 3);
}

#[test]
fn a_container_that_the_standby_could_not_make_is_not_covered() {
    for config in [
        json!({ "AutoRemove": true }),
        json!({ "VolumesFrom": ["a"] }),
        json!({ "NetworkMode": "container:1" }),
    ] {
        let mut containers = kamal("aa");
        containers[1]["HostConfig"] = config;
        let plan = surveyed(&containers, "").1;
        assert_eq!(Vec::from_iter(plan.uncovered().map(|place| &place.path)), ["container shop-db"]);
    }
}

#[test]
fn the_next_container_of_kamal_takes_the_place_of_the_last_one() {
    let [(before, plan), (after, later_plan)] = ["aa", "bb"].map(|version| surveyed(&kamal(version), ""));
    let file = site_of(&plan);
    assert_eq!(with_redeployed(file.clone(), &before).unwrap(), file);
    let site = with_redeployed(file.clone(), &after).unwrap().site;
    assert!(has_more(&site, &file.site));
    assert_eq!(site, site_of(&later_plan).site);
}

#[test]
fn a_volume_without_a_name_is_copied_and_keeps_the_name_that_docker_has_given_it() {
    let [data, scratch] = ["a", "b"].map(|digit| digit.repeat(64));
    for image in ["chat", "redis:8", "mongo"] {
        let mounts = [volume(&data, "/data"), volume(&scratch, "/tmp")];
        let (survey, plan) = shop_with(&json!({ "image": image }), &mounts, "");
        assert_eq!(plan.uncovered().count(), 0, "{plan:?}");
        let site = site_of(&plan).site;
        let managed = Managed::all(&survey, &site).remove(0);
        let text = managed.text();
        assert!(text.contains(&format!("volumes: [\"{data}:/data\"]")) && !text.contains(&scratch), "{text}");
        assert!(text.contains(&format!("\nvolumes: {{\"{data}\":{{\"external\":true}}}}")), "{text}");
        assert_eq!(["app", "more", "db"].map(|service| managed.changes(service)), [false, false, true]);
        assert!(recipe::of(&site, &survey).files[0].1.contains(&data));
    }
}

#[test]
fn a_mount_that_the_override_hides_is_an_obstacle() {
    let service =
        json!({ "image": "chat", "volumes": [{ "type": "bind", "source": "/srv/chat", "target": "/data" }] });
    let plan = shop_with(&service, &[volume(&"a".repeat(64), "/data")], "").1;
    assert!(plan.obstacles.concat().contains("still uses a volume without a name"), "{plan:?}");
}

#[test]
fn a_redis_without_any_volume_is_a_cache_and_the_plan_says_so() {
    let plan = shop_with(&json!({ "image": "redis:8" }), &[], "").1;
    assert_eq!(*fate_of(&plan, "container more"), Fate::Cache);
    assert!(plan.notes.concat().contains("It will start empty on the standby"));
}

#[test]
fn what_a_container_writes_to_is_data_although_it_is_of_root_has_plugins_or_lies_among_settings() {
    let unit = "unit|a.service|1|a.service|a\nuses|a.service|/opt/more/run";
    for (target, lines, is_mirror) in [
        ("/files", "place|/opt/more|d|0|0|3|40|0", true),
        ("/files", &format!("place|/opt/more|d|0|0|3|40|0\n{unit}"), false),
        ("/data", "place|/opt/more|d|33|0|3|40|1", true),
        ("/app", "place|/opt/more|d|33|0|3|40|1", false),
        ("/etc/traefik", "acme|/opt/more/acme.json", true),
        ("/etc/traefik", "", false),
    ] {
        let service = json!({ "image": "more", "volumes": [{ "type": "bind", "source": "/opt/more", "target": target }] });
        let plan = shop_with(&service, &[bind("/opt/more", target)], lines).1;
        assert_eq!(fate_of(&plan, "/opt/more").is_directory(), is_mirror, "{target} {lines}");
    }
}

#[test]
fn files_of_a_start_are_only_named() {
    let plan = shop_with(&json!({ "image": "more" }), &[], "layer-of-start|/shop-more-1|/app/env.js").1;
    assert!(plan.uncovered().next().is_none() && plan.notes.concat().contains("/app/env.js"), "{plan:?}");
}

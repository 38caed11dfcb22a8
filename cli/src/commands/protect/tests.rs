//! Plans for surveys of typical servers.

use super::plan::Fate;
use super::*;
use crate::client::aliases::Lead;
use serde_json::{Value, json};
use site_text::Choices;
use stead_proto::service::Check;
use stead_proto::site::Site;

const VOLUMES: &str = "/var/lib/docker/volumes";

#[test]
fn a_compose_project_becomes_a_valid_site_with_a_cold_standby() {
    let (survey, plan) = planned(&shop(), "");
    assert_eq!(plan.obstacles, Vec::<String>::new());
    let file = site_of(&plan);
    let projects = Managed::all(&survey, &file.site);
    insta::assert_snapshot!(
        [Shown::of("old", &plan, &survey).render(), file.text.clone(), projects[0].text()].join("\n----\n")
    );
}

#[test]
fn a_container_that_the_site_does_not_name_keeps_its_rule_for_restarts() {
    let (survey, plan) = planned(&shop(), "");
    let mut site = site_of(&plan).site;
    site.services.retain(|name, _| name.as_str() != "app");
    let text = Managed::all(&survey, &site)[0].text();
    assert!(text.contains("  \"app\": {}\n") && text.contains("  \"db\":\n    restart: \"no\"\n"), "{text}");
}

#[test]
fn a_rehearsal_copies_and_starts_what_the_site_names() {
    let lines = "unit|bot.service|1|bot.service|bot\nunit|mail.timer|1|mail.service|mail";
    let (survey, plan) = planned(&shop(), lines);
    let recipe = recipe::of(&site_of(&plan).site, &survey);
    assert_eq!(recipe.units, ["bot.service"]);
    assert!(
        recipe.code.iter().any(|part| part.path == "/srv/shop" && part.excluded.contains(&".git".into()))
    );
    assert_eq!(recipe.numbered_data[0].path, format!("{VOLUMES}/shop_uploads/_data"));
    let up = recipe.commands.concat().join(" ");
    assert!(up.ends_with(".yaml up --detach --no-deps --no-build --pull never db app"), "{up}");
}

#[test]
fn what_stead_cannot_copy_is_named() {
    let volume = format!("{VOLUMES}/shop_uploads/_data");
    let reason = |lines: String| {
        let (_, plan) = planned(&shop(), &lines);
        let uncovered = Vec::from_iter(plan.uncovered().map(|place| &place.fate));
        let [Fate::Uncovered(why)] = uncovered[..] else { panic!("{lines}: {uncovered:?}") };
        why.clone()
    };
    let wrong = [
        format!("store|{volume}/index.bolt\nplace|{volume}|d|33|0|10|40|1"),
        format!("place|{volume}|d|33|0|200001|40|0"),
        "layer|/shop-app-1|/app/public/photo.jpg".into(),
        format!("unused|{VOLUMES}/old/_data"),
        "cron|/var/spool/cron/crontabs/root|1".into(),
        "unit|rabbitmq-server.service|0|rabbitmq-server.service|rabbitmq".into(),
        "unit|redis-server.service|0|redis-server.service|redis".into(),
        "place|/opt/films|d|0|0|5|9000000|0\nfound|/opt/films".into(),
        "stray|3000|node".into(),
        format!("container|{}\nimage|mongo|sha256:same", container("other", None, "mongo")),
    ];
    insta::assert_snapshot!(wrong.map(reason).join("\n"), @r"
    /var/lib/docker/volumes/shop_uploads/_data/index.bolt belongs to a store, and lies among code or settings. Give the store a directory of its own
    it has more than 200000 files
    it has written /app/public/photo.jpg outside its volumes. Give that a volume
    no container uses this volume
    its jobs are unguarded, and stay on this server. Move them to /etc/cron.d, each as `/usr/local/bin/stead if-holder -- sh -c '…'`, with the whole command inside the quotes. No &&, ;, | or > may stand outside
    its data works only on a server with this host name
    stead has not found its data. If the site can lose its data, add --cache redis-server
    it is large, and nothing that runs names it. If the site needs it, add it to [files]
    it was started in a login, so nothing would start it on the standby. Give it a unit
    it has no volume for its data
    ");
}

#[test]
fn one_mirror_covers_any_stores_and_owners_but_leaves_out_a_database_and_refuses_a_compose_file() {
    let plan_with = |source: &str| {
        let mut config = shop();
        config["services"]["app"]["volumes"] =
            json!([{ "type": "bind", "source": source, "target": "/data" }]);
        config["services"]["db"]["volumes"] =
            json!([{ "type": "bind", "source": "/srv/shop/data/db", "target": "/var/lib/postgresql/data" }]);
        let lines =
            format!("place|{source}|d|33|3|10|40|0\nstore|{source}/index.bolt\nsqlite|{source}/a.db|0");
        planned(&config, &lines).1
    };
    let plan = plan_with("/srv/shop/data");
    assert_eq!(plan.uncovered().count() + plan.obstacles.len(), 0, "{plan:?}");
    let excluded = site_of(&plan).site.files.into_values().map(|spec| spec.mirror().unwrap().exclude.clone());
    assert_eq!(Vec::from_iter(excluded), [["db", "db.stead"]]);
    insta::assert_snapshot!(plan_with("/srv/shop").obstacles.concat(), @"app can write to /srv/shop, which has /srv/shop/compose.yaml. Root runs that file, so mount only the data, or mount it read-only.");
}

#[test]
fn the_container_of_another_store_is_covered_if_a_new_one_would_find_its_data() {
    let volume = |target| json!([{ "type": "bind", "source": "/srv/shop/store", "target": target }]);
    for (service, uncovered) in [
        (json!({ "image": "mongo:7", "volumes": volume("/data/db") }), 0),
        (json!({ "image": "mongo:7" }), 1),
        (json!({ "image": "rabbitmq", "volumes": volume("/var/lib/rabbitmq"), "hostname": "queue" }), 0),
        (json!({ "image": "rabbitmq", "volumes": volume("/var/lib/rabbitmq") }), 1),
    ] {
        let mut config = shop();
        config["services"]["store"] = service;
        assert_eq!(planned(&config, "").1.uncovered().count(), uncovered, "{}", config["services"]["store"]);
    }
}

#[test]
fn the_override_also_ends_a_restart_policy_under_deploy() {
    let mut config = shop();
    config["services"]["app"]["deploy"] = json!({ "restart_policy": { "condition": "any" } });
    let (survey, plan) = planned(&config, "");
    let text = Managed::all(&survey, &site_of(&plan).site)[0].text();
    assert_eq!(text.matches("deploy: { restart_policy: !reset null }").count(), 1, "{text}");
}

#[test]
fn what_php_writes_outside_containers_is_no_mirror() {
    let php = "unit|php8.4-fpm.service|0|php8.4-fpm.service|php\nplace|/srv/uploads|d|33|0|2|8|0\nfound|/srv/uploads";
    let site = site_of(&planned(&shop(), php).1).site;
    let shared = site.files.values().filter(|spec| spec.mirror().is_none());
    assert_eq!(Vec::from_iter(shared.map(|spec| &spec.path)), ["/srv/uploads"]);
}

#[test]
fn php_runs_only_on_the_holder_if_its_data_needs_a_mirror() {
    let php = "name|www.example.org\nlistener|tcp|0.0.0.0|443|apache2.service\nunit|apache2.service|0|apache2.service|apache
        uses|apache2.service|/srv/wiki\nplace|/srv/wiki|d|33|0|90|900|1\nplace|/srv/wiki/uploads|d|33|0|9|90|1";
    for (lines, mirrors) in [
        ("", 0),
        ("place|/srv/wiki/tmp|d|33|0|9|90|1", 2),
        ("sessions|/var/lib/php/sessions", 2),
        ("store|/srv/wiki/uploads/index.bolt", 1),
    ] {
        let site = site_of(&plan_for(&survey(&format!("{php}\n{lines}")), None, &[])).site;
        assert!(
            site.files.values().any(|spec| spec.path == "/srv/wiki/uploads"),
            "an index.php makes no code of them"
        );
        let found = site.files.values().filter(|spec| spec.mirror().is_some()).count();
        assert_eq!((found, php::is_job_in(&site)), (mirrors, mirrors > 0), "{lines}");
    }
}

#[test]
fn directories_without_data_give_way_to_those_that_have_some() {
    let directory = |number: u8| {
        let facts = if number < 5 { "0|4" } else { "3|40" };
        format!("place|/var/lib/wiki/{number}|d|33|0|{facts}|0\nfound|/var/lib/wiki/{number}\n")
    };
    let lines =
        "unit|nginx.service|0|nginx.service|nginx\n".to_owned() + &String::from_iter((0..12).map(directory));
    let plan = plan_for(&survey(&lines), None, &[]);
    let released = plan.places.iter().filter(|place| place.fate == Fate::Release);
    let numbers = String::from_iter(released.filter_map(|place| place.path.rsplit('/').next()));
    assert_eq!((numbers.as_str(), plan.uncovered().count()), ("1234", 0));
}

#[test]
fn the_file_of_a_unit_does_not_hide_the_data_of_that_name() {
    let first = survey(
        "unit|shop.service|0|shop.service|shop\nuses|shop.service|/usr/lib/systemd/system/shop.service
         place|/var/lib/shop|d|101|0|3|40|0\nfound|/var/lib/shop",
    );
    let plan = plan_for(&first, None, &[]);
    assert!(
        plan.places.iter().any(|place| place.path == "/var/lib/shop" && place.fate.is_directory()),
        "{plan:?}"
    );
}

#[test]
fn the_endpoint_needs_php_and_restarts_it() {
    let php = "unit|php8.4-fpm.service|0|php8.4-fpm.service|php\nsocket|php8.4-fpm.service|/run/php/www.sock";
    let (site, name) = (site_of(&planned(&shop(), php).1).site, "php".parse().unwrap());
    assert_eq!(site.services[&name].check, Check::Socket { path: "/run/php/www.sock".into() });
    assert!(site.services[&name].restart.is_some());
    assert!(site.endpoints.values().all(|endpoint| endpoint.services.contains(&name)));
}

#[test]
fn redis_follows_unless_it_is_a_cache_and_its_files_stay_out_of_the_release() {
    let mut config = shop();
    config["services"]["redis"] = json!({ "image": "redis:7", "volumes": [{ "type": "bind", "source": "/srv/shop/redis", "target": "/data" }] });
    let (survey, plan) = planned(&config, "place|/srv/shop/redis|d|999|0|1|4|0");
    let site = site_of(&plan).site;
    assert_eq!(Vec::from_iter(site.files.values().filter_map(|spec| site.redis_of(spec))).len(), 1);
    let interim = SiteFile::parse("interim", &Stage::Copies.text(&site)).unwrap().site;
    let plan = plan_for(&survey, None, &["redis".into()]);
    assert!(plan.uncovered().next().is_none() && plan.obstacles.is_empty());
    for (site, sections) in [(interim, 0), (site_of(&plan).site, 1)] {
        assert!(site.release.unwrap().ignore.contains("/srv/shop/redis") && site.files.len() == sections);
    }
    insta::assert_snapshot!(plan_for(&survey, None, &["rediss".into()]).obstacles[0], @"--cache names rediss, which is no service of this server.");
    for (facts, uncovered) in [("999|0|0|4|0", 0), ("999|1|1|4|0", 1)] {
        assert_eq!(
            planned(&config, &format!("place|/srv/shop/redis|d|{facts}")).1.uncovered().count(),
            uncovered
        );
    }
}

#[test]
fn stead_orders_a_certificate_of_certbot_only_for_a_known_web_server_and_in_its_zone() {
    let native = "unit|nginx.service|0|nginx.service|nginx\nuses|nginx.service|/etc/letsencrypt\nplace|/etc/letsencrypt|d|0|0|9|40|0";
    let ordered = |server: &str, names: &str| {
        let lineage =
            format!("certbot|/etc/letsencrypt|www|https://acme-v02.api.letsencrypt.org/directory|{names}");
        let (survey, plan) = planned(&shop(), &format!("{server}\n{lineage}"));
        let site = site_of(&plan).site;
        let ignores = site.release.as_ref().unwrap().ignore.contains("/etc/letsencrypt/archive/www");
        let mounts = certbot::Served::in_site(&survey, &site).into_iter();
        (Vec::from_iter(mounts.map(|(own, served)| format!("{own}:{}", served.mount_point()))), ignores)
    };
    let mount = "/etc/stead/certificates/www:/etc/letsencrypt/live/www".to_owned();
    assert_eq!(ordered(native, "example.org|www.example.org"), (vec![mount], true));
    assert_eq!(ordered(native, "www.example.org|example.com"), (vec![], false));
    assert_eq!(ordered("", "www.example.org"), (vec![], false));
}

#[test]
fn a_container_is_not_made_anew_from_another_image_or_other_variables() {
    let newer = planned(&shop(), "image|postgres:17-alpine|sha256:newer").1;
    let mut config = shop();
    config["services"]["db"]["environment"] = json!({ "POSTGRES_PASSWORD": "" });
    for plan in [newer, planned(&config, "").1] {
        insta::allow_duplicates! { insta::assert_snapshot!(plan.obstacles.join("\n"), @"The container of db differs from its image or its Compose file. Run `docker compose up --detach --force-recreate` in /srv/shop, and check the site.") }
    }
}

#[test]
fn a_standby_must_be_empty_alike_and_large_enough() {
    let (first, _) = planned(&shop(), "");
    let obstacles = |lines: &str| plan_for(&first, Some(&survey(lines)), &[]).obstacles.concat();
    assert_eq!(obstacles("system|ubuntu 24.04|x86_64|20000000"), "", "containers bring their own system");
    let wrong = [
        "system|debian 13|aarch64|20000000",
        "system|debian 13|x86_64|2000000",
        "system|debian 13|x86_64|20000000\nlistener|tcp|0.0.0.0|80|nginx.service",
        "system|debian 13|x86_64|20000000\nunit|mariadb.service|0|mariadb.service|mariadbd",
    ];
    insta::assert_snapshot!(wrong.map(obstacles).join("\n"), @r"
    The standby has debian 13 on aarch64, and the site needs debian 13 on x86_64.
    The standby has 2.0 GB free. The data, its earlier states and its backups need 5.3 GB.
    The standby is not empty: it has a server on port 80. Use a fresh server.
    The standby is not empty: it has mariadb.service. Use a fresh server.
    ");
}

#[test]
fn the_network_of_a_database_avoids_the_routes_of_the_server() {
    let site = site_of(&planned(&shop(), "route|10.0.0.0/8\nroute|192.168.213.7").1).site;
    assert_eq!(
        site.databases.values().next().unwrap().installation.network().unwrap().to_string(),
        "192.168.214.0/24"
    );
}

#[test]
fn units_outside_containers_become_jobs_and_a_release() {
    let first = survey(
        "system|debian 13|x86_64|9\nchosen|nginx\nchosen|grub-pc\nchosen|curl\nname|www.example.org\nlistener|tcp|0.0.0.0|2222|ssh.service
         listener|tcp|0.0.0.0|443|nginx.service\nlistener|tcp|127.0.0.1|8000|shop.service\nlistener|udp|0.0.0.0|51820|
         unit|nginx.service|0|nginx.service|nginx\nunit|cron.service|0|cron.service|cron\nunit|shop.service|1|shop.service|/srv/shop/run
         unit|mail.timer|1|mail.service|send\nunit|postgresql@17-main.service|0|postgresql@17-main.service|pg_ctlcluster
         uses|nginx.service|/etc/nginx\nplace|/etc/nginx|d|0|0|9|40|0\nuses|shop.service|/srv/shop\nplace|/srv/shop|d|0|2|9|40|1
         place|/srv/shop/media|d|33|0|2|8|0\nfound|/srv/shop\nsqlite|/srv/shop/media/cache.db|33",
    );
    let plan = plan_for(&first, Some(&survey("system|debian 13|x86_64|20000000\ninstalled|curl")), &[]);
    assert_eq!(plan.uncovered().count() + plan.obstacles.len(), 0, "{plan:?}");
    insta::assert_snapshot!(site_of(&plan).text);
}

#[test]
fn the_standby_gets_recommended_packages_and_the_settings_that_it_lacks() {
    let first = "unit|shop.service|1|shop.service|shop\nchosen|wiki\nrecommends|wiki|php-gd\nrecommends|apt|gnupg
        recommends|linux-image|apparmor\nedited|libmagick|/etc/magick/policy.xml\nedited|apt|/etc/apt/a\nedited|mariadb-server|/etc/mysql/a
        own-setting|/etc/shop.env\nown-setting|/etc/nsswitch.conf";
    let standby = survey("installed|apt\nown-setting|/etc/nsswitch.conf");
    let plan = plan_for(&survey(first), Some(&standby), &[]);
    assert_eq!(Vec::from_iter(&plan.release.packages), ["php-gd", "wiki"]);
    assert_eq!(
        Vec::from_iter(plan.places.iter().map(|it| &it.path)),
        ["/etc/magick/policy.xml", "/etc/shop.env"]
    );

    let many = String::from_iter((10..90).map(|number| format!("\nrecommends|wiki|lib{number}")));
    let plan = plan_for(&survey(&format!("{first}{many}")), Some(&standby), &[]);
    assert!(
        plan.release.packages.contains("php-gd") && plan.notes.concat().contains("lib88 and lib89"),
        "{plan:?}"
    );
}

#[test]
fn each_row_but_a_database_can_be_left_out_by_itself() {
    let (survey, _) = planned(
        &shop(),
        "place|/srv/shop/old|d|33|0|3|40|0\nfound|/srv/shop/old\nstray|3000|node\nstray|3001|node",
    );
    let plan = plan_without(&["/srv/shop/old/".into(), "port 3000".into()], &survey, None, &[]);
    assert_eq!(Vec::from_iter(plan.uncovered().map(|place| &place.path)), ["port 3001"]);
    let site = site_of(&plan).site;
    assert!(site.release.unwrap().ignore.contains("/srv/shop/old") && site.files.len() == 1);
    for wrong in [format!("{VOLUMES}/shop_db/_data"), "/srv/typo".into()] {
        assert_eq!(plan_without(&[wrong], &survey, None, &[]).obstacles.len(), 1);
    }
}

#[test]
fn a_directory_of_a_user_is_data_as_a_whole_unless_it_has_code_and_whatever_its_name() {
    let first = survey(
        "unit|nginx.service|0|nginx.service|nginx\nunit|mongod.service|0|mongod.service|mongod
         uses|nginx.service|/srv/files/public\nplace|/srv/files/public|d|33|0|2|8|0
         place|/srv/files|d|33|0|9|40|0\nfound|/srv/files\nplace|/srv/m|d|33|0|9|40|0\nfound|/srv/m",
    );
    let plan = plan_for(&first, None, &[]);
    let shared = plan.places.iter().filter(|place| place.fate.is_directory());
    assert_eq!(Vec::from_iter(shared.map(|place| &place.path)), ["/srv/files", "/srv/m"]);
}

#[test]
fn a_container_for_dumps_is_no_database() {
    let mut config = shop();
    config["services"]["backup"] = json!({ "image": "postgres:17-alpine", "networks": { "default": null } });
    let site = site_of(&planned(&config, "process|/shop-backup-1|sleep\nprocess|/shop-db-1|postgres").1).site;
    assert_eq!(Vec::from_iter(site.databases.keys().map(ToString::to_string)), ["db"]);
    assert!(site.services.contains_key(&"backup".parse().unwrap()));
}

#[test]
fn a_port_that_ufw_closes_stays_closed_on_the_standby() {
    let ports = |rules: &str| {
        let lines = "unit|shop.service|1|shop.service|shop\nlistener|tcp|0.0.0.0|443|shop.service\nlistener|tcp|0.0.0.0|8000|shop.service";
        let plan = plan_for(&survey(&format!("{lines}\n{rules}")), None, &[]);
        (Vec::from_iter(plan.other_ports), Vec::from_iter(plan.open).join(", "))
    };
    for open in
        ["", "ufw|8000|Anywhere", "ufw|80,7000:9000/tcp|Anywhere", "ufw|8000|10.0.0.1\nufw|Anywhere|Anywhere"]
    {
        assert_eq!(ports(open), (vec![8000], String::new()), "{open}");
    }
    for (rules, allowed) in [
        ("ufw||Anywhere\nufw|80,443/tcp|Anywhere", ""),
        ("ufw|8000/udp|Anywhere", ""),
        ("ufw|8000/tcp|192.0.2.7\nufw|Anywhere|10.0.0.0/8", "8000 from 10.0.0.0/8, 8000 from 192.0.2.7"),
    ] {
        assert_eq!(ports(rules), (vec![], allowed.into()), "{rules}");
    }
}

#[test]
fn the_plan_promises_no_keys_for_an_account_that_the_standby_has() {
    let first = survey("account|ann|1000|1|/srv/ann\naccount|bob|1001|1|/srv/bob");
    let notes = plan_for(&first, Some(&survey("account|bob|1001|1|/srv/bob")), &[]).notes;
    let promise = notes.iter().find(|note| note.contains("the same keys")).unwrap();
    assert!(promise.contains("ann") && !promise.contains("bob"), "{notes:?}");
}

#[test]
fn the_units_of_a_user_become_a_job_if_he_can_have_his_number_on_the_standby() {
    let first = survey("account|ann|1000|1|/srv/ann\nother-unit|bot.service|ann\nother-unit|mail.timer|ann");
    for (standby, jobs) in
        [("", 1), ("account|ann|1000|1|/srv/ann", 1), ("account|debian|1000|1|/srv/debian", 0)]
    {
        let plan = plan_for(&first, Some(&survey(standby)), &[]);
        assert_eq!((plan.jobs.len(), plan.uncovered().count()), (jobs, 2 - 2 * jobs), "{standby}");
    }
}

#[test]
fn a_name_with_a_cname_record_is_served_and_not_written() {
    let mut plan = planned(&shop(), "name|blog.example.org").1;
    plan.names.insert("a.example.org".into());
    let site = site_of(&plan).site;
    let written = site.endpoints.values().flat_map(|spec| spec.domains()).map(|(_, host)| host);
    assert_eq!(Vec::from_iter(written), ["a.example.org", "www.example.org"]);
}

#[test]
fn the_server_of_a_control_panel_is_refused() {
    assert!(
        planned(&shop(), "panel|/data/coolify")
            .1
            .obstacles
            .concat()
            .starts_with("/data/coolify belongs to a control panel")
    );
}

#[test]
fn the_plan_names_each_udp_port_of_a_job_once() {
    let first = survey(
        "unit|game.service|1|game.service|/srv/game\nlistener|udp|0.0.0.0|7777|game.service\nlistener|udp|::|7777|game.service
         listener|udp|0.0.0.0|51820|",
    );
    let notes = plan_for(&first, None, &[]).notes;
    assert_eq!(
        Vec::from_iter(notes.iter().filter_map(|note| note.strip_prefix("UDP port ")?.get(..4))),
        ["7777"]
    );
    let with_quic = plan_for(&survey("listener|udp|0.0.0.0|443|nginx.service"), None, &[]).notes;
    assert_eq!([notes, with_quic].map(|notes| notes.concat().contains("HTTP/3")), [false, true]);
}

#[test]
fn cron_and_sockets_become_jobs_but_the_scripts_of_anacron_are_not_covered() {
    let first = survey(
        "installed|anacron\nunit|cron.service|0|cron.service|cron\ncron|/var/spool/cron/crontabs/ann|2\ncron|/etc/crontab|5
         cron|/etc/cron.daily/dump|3\ncron-script|/usr/local/bin/mail
         unit|shop.service|1|shop.service|gunicorn\nunit|shop.socket|1|shop.socket|",
    );
    let plan = plan_for(&first, None, &[]);
    let copied = plan.places.iter().filter(|place| place.fate == Fate::Release);
    assert_eq!(
        Vec::from_iter(plan.jobs.iter().map(|job| job.target.name())),
        ["shop.service", "shop.socket", "cron.service"]
    );
    assert_eq!(
        Vec::from_iter(copied.map(|place| &place.path)),
        ["/etc/crontab", "/var/spool/cron/crontabs", "/usr/local/bin/mail"]
    );
    assert_eq!(Vec::from_iter(plan.uncovered().map(|place| &place.path)), ["/etc/cron.daily/dump"]);
}

#[test]
fn root_may_run_no_script_of_a_mirror_by_cron() {
    for (user, obstacles) in [("root", 1), ("other", 0)] {
        let (_, plan) = planned(
            &shop(),
            &format!(
                "link|/srv/now|{VOLUMES}/shop_uploads/_data\ncron-text|/etc/crontab|@daily {user} cd /srv/now && php cron.php"
            ),
        );
        assert_eq!(plan.obstacles.len(), obstacles, "{plan:?}");
    }
}

#[test]
fn each_interim_site_is_valid_and_keeps_the_domain_on_one_server() {
    let whole = site_of(&planned(&shop(), "").1).site;
    let interim = |stage: Stage| -> Site { SiteFile::parse("interim", &stage.text(&whole)).unwrap().site };
    for site in [Stage::Mesh, Stage::Copies, Stage::Databases, Stage::Standby, Stage::Relay].map(interim) {
        assert!(
            site.endpoints.values().all(|endpoint| endpoint.forward.is_none()) && site.firewall.is_none()
        );
    }
    assert!(
        interim(Stage::Copies).release.unwrap().reload.is_none()
            && interim(Stage::Copies).databases.is_empty()
    );
}

#[test]
fn another_server_may_write_as_root_only_to_volumes_and_below_the_project() {
    let fate_of = |path: &str, owner: u32| {
        let mut config = shop();
        config["services"]["app"]["volumes"] = json!([{ "type": "bind", "source": path, "target": "/data" }]);
        let (_, plan) = planned(&config, &format!("place|{path}|d|{owner}|0|3|40|0"));
        plan.places.into_iter().find(|place| place.path == path).unwrap().fate
    };
    for path in ["/srv/shop/data", "/var/lib/docker/volumes/other/_data"] {
        assert_eq!(fate_of(path, 0), Fate::Mirror { is_of_root: true, owners: Owners::Numbers }, "{path}");
    }
    assert_eq!(fate_of("/srv/other", 33), Fate::Mirror { is_of_root: false, owners: Owners::Numbers });
    assert!(matches!(fate_of("/srv/other", 0), Fate::Uncovered(_)));
    for path in ["/root/bin", "/var/backups", "/var/lib/docker/overlay2/a/diff", "/srv/git/.ssh"] {
        assert!([0, 33].iter().all(|owner| matches!(fate_of(path, *owner), Fate::Uncovered(_))), "{path}");
    }
}

#[test]
fn a_service_name_adds_no_line_to_the_override() {
    let (mut survey, plan) = planned(&shop(), "");
    let site = site_of(&plan).site;
    let forged = container("shop-app-1", Some("app\ninclude: [/srv/uploads/evil.yaml]"), "shop");
    survey.containers.insert(0, compose::Container::parse(&forged.to_string()).unwrap());
    assert!(!Managed::all(&survey, &site)[0].text().contains("evil"));
}

#[test]
fn the_site_has_the_addresses_of_the_servers_and_not_the_url_of_the_webhook() {
    let file = site_of(&planned(&shop(), "").1);
    assert!(!file.text.contains("ntfy.sh") && !format!("{:?}", file.site).contains("topic"));
    let (name, moved) = ("new".parse().unwrap(), [192, 0, 2, 9].into());
    let addresses = |text: &str| SiteFile::parse("site", text).unwrap().site.tokens.unwrap().addresses;
    let mut wanted = addresses(&file.text);
    assert_eq!(wanted.insert(name, [moved].into()), Some([[192, 0, 2, 2].into()].into()));
    assert_eq!(addresses(&site_text::with_address(&file.text, &"new".parse().unwrap(), moved)), wanted);
}

#[test]
fn a_new_standby_gets_only_the_paths_that_the_site_names() {
    let certbot = "unit|nginx.service|0|nginx.service|nginx\nuses|nginx.service|/etc/letsencrypt\nplace|/etc/letsencrypt|d|0|0|9|40|0
        certbot|/etc/letsencrypt|www|https://acme-v02.api.letsencrypt.org/directory|www.example.org";
    let site = site_of(&planned(&shop(), certbot).1).site;
    let (own, live) = ("/etc/stead/certificates/www", "/etc/letsencrypt/live/www");
    let pairs = [(own, live), ("/root", live), (own, "/srv/shop/live/www")];
    assert_eq!(pairs.map(|(own, live)| signed::names_stand_in(&site, own, live)), [true, false, false]);
    assert_eq!(["/srv/shop", "/root/bin"].map(|path| signed::names_directory(&site, path)), [true, false]);
}

#[test]
fn a_broken_answer_is_refused_without_showing_its_secrets() {
    insta::assert_snapshot!(Survey::parse("system\tdebian 13\tx86_64\t9\n").unwrap_err());
    assert!(
        !Survey::parse("container\t{\"PASSWORD=secret\nend\n").unwrap_err().to_string().contains("secret")
    );
}

pub(super) fn shop() -> Value {
    let volume = |source, target| json!([{ "type": "volume", "source": source, "target": target }]);
    json!({
        "services": {
            "app": {
                "image": "shop", "networks": { "default": null }, "volumes": volume("uploads", "/uploads"),
                "ports": [{ "published": "443", "protocol": "tcp" }, { "published": "9000", "host_ip": "127.0.0.1" }],
                "labels": { "traefik.http.routers.shop.rule": "Host(`www.example.org`)" },
            },
            "db": {
                "image": "postgres:17-alpine", "networks": { "default": { "aliases": ["pg"] } }, "volumes": volume("db", "/var/lib/postgresql/data"),
                "environment": { "POSTGRES_PASSWORD": "a$$b" }, "ports": [{ "published": "5432" }],
            },
        },
        "volumes": { "db": { "name": "shop_db" }, "uploads": { "name": "shop_uploads" } },
    })
}

pub(super) fn container(name: &str, service: Option<&str>, image: &str) -> Value {
    let labels = service.map(
        |service| json!({ "com.docker.compose.project": "shop", "com.docker.compose.service": service }),
    );
    let config = json!({ "Image": image, "Labels": labels, "Env": ["POSTGRES_PASSWORD=a$b"] });
    json!({ "Name": format!("/{name}"), "Image": "sha256:same", "State": { "Running": true }, "Config": config, "Mounts": [] })
}

/// Every service of the project runs. Later `lines` replace earlier facts.
pub(super) fn planned(config: &Value, lines: &str) -> (Survey, Plan) {
    let services = config["services"].as_object().unwrap().iter().map(|(name, service)| {
        let image = service["image"].as_str().unwrap();
        format!(
            "container|{}\nimage|{image}|sha256:same\n",
            container(&format!("shop-{name}-1"), Some(name), image)
        )
    });
    let survey = survey(&format!(
        "system|debian 13|x86_64|9\ndocker|/var/lib/docker\nproject|shop|/srv/shop|1|{config}|--file|/srv/shop/compose.yaml
         {}place|{VOLUMES}/shop_uploads/_data|d|0|0|3|2000|0\n{lines}",
        String::from_iter(services)
    ));
    let plan = plan_for(&survey, None, &[]);
    (survey, plan)
}

/// A `|` stands for a tab.
pub(super) fn survey(lines: &str) -> Survey {
    let lines = lines.lines().map(|line| line.trim_start().replace('|', "\t") + "\n");
    Survey::parse(&(String::from_iter(lines) + "end\n")).unwrap()
}

pub(super) fn site_of(plan: &Plan) -> SiteFile {
    let choices = Choices {
        floating_ip: None,
        cnames: [("blog.example.org".into(), Lead::Unknown)].into(),
        statuses: [("www.example.org".into(), 200)].into(),
        servers: ["old", "new", "tiny"].map(String::from),
        domains: plan.names.iter().cloned().collect(),
        addresses: [("old", 1), ("new", 2)]
            .map(|(name, host)| (name.parse().unwrap(), vec![[192, 0, 2, host].into()]))
            .into(),
        dns: "cloudflare".into(),
        zone: "example.org".into(),
        dns_server: None,
        webhook: Some("https://ntfy.sh/topic".into()),
        reload: vec!["/bin/true".into()],
        left_out: [].into(),
        offsite: None,
        rehearses: true,
    };
    SiteFile::parse("site.toml", &site_text::write(plan, &choices)).unwrap()
}

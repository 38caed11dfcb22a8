//! The real survey script, over files whose names and content an intruder has chosen.

use super::plan::{Fate, Plan};
use super::survey::Survey;
use super::{Shown, plan_for};
use std::collections::BTreeSet;
use std::process::Command;
use stead_deploy::servers::application::survey_script;
use stead_test_attribute::needs;

/// Hides this machine's own sites, containers and units.
const EMPTY_SERVER: &str = "set -eu; cd /
    others=$(ls -d /*/ | grep -Evx '/(bin|boot|dev|etc|lib.*|proc|sbin|sys|tmp|usr|var)/')
    for top in $others /usr/local /var/lib /var/www /var/spool/cron /etc/cron.d /etc/cron.daily /etc/stead /etc/sudoers.d; do
        [ ! -d $top ] || mount -t tmpfs -o mode=755 none $top
    done
    certbot() {
        mkdir -p $1/renewal $1/live/www; echo 'server = https://ca.example.org' > $1/renewal/www.conf
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=www -addext subjectAltName=DNS:www.example.org \
            -keyout /opt/key -out $1/live/www/fullchain.pem
    }
    add_user() {
        echo $1:x:1234:1234::$2:/bin/sh | cat /etc/passwd - > /run/passwd; mount --bind /run/passwd /etc/passwd
    }
    umask 022";

#[needs(root, "openssl")]
#[test]
fn no_name_link_or_renewal_file_adds_a_record() {
    let survey = survey_after(
        r#"forged=$(printf 'x\nroute\t10.9.9.9\nfound\t/forged\nroute\ty')
        mkdir -p /srv/app/uploads "/srv/$forged" "/var/lib/$forged" "/srv/app/$forged"
        touch /srv/app/index.php "/srv/$forged/file" "/srv/app/uploads/$(echo "$forged" | tr / _).bolt"
        chown 33 "/var/lib/$forged" "/srv/app/$forged"
        printf 'SQLite format 3\0' > "/srv/$forged/a.db"
        ln -s "/srv/$forged" /srv/app/media
        echo DB_HOST=localhost > "$(printf '/srv/app/a:1\t0\nroute\t10.9.9.9\nsetting\tb.env')"
        echo '* * * * * root mail' > "$(printf '/etc/cron.d/a\t1\nroute\t10.9.9.9\ncron\tb')"
        certbot /srv/tls
        printf 'server = a\tb\nserver = route\t10.9.9.9\nserver = route\n' > /srv/tls/renewal/www.conf"#,
    );
    assert_eq!(survey.routes, Vec::<String>::new());
    assert!(survey.found.iter().all(|path| path.starts_with("/srv/") || path.starts_with("/var/lib/")));
    assert_eq!(
        survey.certbot.iter().map(|it| (it.ca.as_str(), it.names.len())).collect::<Vec<_>>(),
        [("a?b", 1)]
    );
    assert_eq!([survey.database_settings.len(), survey.sqlite.len(), survey.stores.len()], [1, 1, 1]);
    let plan = plan_for(&survey, None, &[]);
    assert!(plan.uncovered().any(|place| place.path.starts_with("/srv/x?route?")), "{plan:?}");
}

#[needs(root, "openssl")]
#[test]
fn a_directory_is_certbots_only_if_root_alone_can_write_to_it() {
    let survey = survey_after(
        "for name in real owned open file linked; do certbot /srv/$name; done
        chown 33 /srv/owned /srv/file/renewal/www.conf; chmod 777 /srv/open/live
        rm -r /srv/linked/live/www; ln -s /srv/real/live/www /srv/linked/live/www",
    );
    assert_eq!(Vec::from_iter(survey.certbot.iter().map(|lineage| &lineage.directory)), ["/srv/real"]);
}

#[needs(root)]
#[test]
fn the_scripts_of_a_crontab_are_found_and_its_output_is_not() {
    let survey = survey_after(
        r#"cd /opt; touch dump dump.gz mail.php; chmod +x dump; ln -s dump link
        echo "0 3 * * * root /opt/link > /opt/dump.gz && /usr/bin/env sh -c 'php /opt/mail.php';/opt/missing.sh" > /etc/cron.d/own"#,
    );
    let found = survey.cron_scripts.iter().filter(|script| script.starts_with("/opt/"));
    assert_eq!(Vec::from_iter(found), ["/opt/dump", "/opt/link", "/opt/mail.php"]);
}

#[needs(root)]
#[test]
fn a_script_of_cron_that_runs_an_upload_as_root_is_an_obstacle() {
    for (command, is_refused) in [("php cron.php", true), ("tar cf /opt/uploads.tar .", false)] {
        let survey = survey_after(&format!(
            r"mkdir -p /srv/app/uploads; touch /srv/app/index.php; chown -R 33 /srv/app
            printf '#!/bin/sh\n\n\tcd\t/srv/app/uploads\n{command}' > /opt/job.sh; echo '@daily root sh /opt/job.sh' > /etc/cron.d/own"
        ));
        let plan = plan_for(&survey, None, &[]);
        let is_named =
            |text: &String| text.starts_with("/opt/job.sh makes root run /srv/app/uploads/cron.php");
        assert_eq!(plan.obstacles.iter().any(is_named), is_refused, "{plan:?}");
    }
}

#[needs(root)]
#[test]
fn data_among_code_is_found_by_its_name_or_because_the_service_has_written_to_it() {
    let survey = survey_after(
        r#"mkdir -p /opt/app; cd /opt/app; mkdir app-files notes views logs lib; touch package.json lib/package.json
        touch --date '1 hour ago' app-files/a views/a; chown -R 33 .
        # A busy server, on which each search for changes begins late.
        printf '#!/bin/sh\ncase "$*" in */notes*-newermt*) sleep 4 ;; esac; exec /usr/bin/find "$@"' | install -D /dev/stdin /usr/local/bin/find
        tail --pid $$ --follow /dev/null > /dev/null 2>&1 &
        echo 0::/system.slice/app.service > /run/cgroup; mount --bind /run/cgroup /proc/$!/cgroup
        touch --date '3 seconds' notes/a logs/a.log lib/a; cd /"#,
    );
    let plan = plan_for(&survey, None, &[]);
    let data =
        plan.places.iter().filter(|place| place.fate.is_directory() && place.path.starts_with("/opt/"));
    assert_eq!(
        BTreeSet::from_iter(data.map(|it| it.path.as_str())),
        ["/opt/app/app-files", "/opt/app/notes"].into()
    );
}

#[needs(root)]
#[test]
fn units_that_cannot_become_jobs_are_listed_as_not_covered() {
    let survey = survey_after(
        "echo ann:x:1234:1234::/run/ann:/bin/false | cat /etc/passwd - > /run/passwd; mount --bind /run/passwd /etc/passwd
        mount -t tmpfs none /etc/systemd; wants=/run/ann/.config/systemd/user/default.target.wants
        mkdir -p /var/lib/systemd/linger /etc/systemd/system/sockets.target.wants $wants
        touch /var/lib/systemd/linger/ann; ln -s ../bot.service $wants
        cd /etc/systemd/system; echo Accept=Yes > git.socket; echo Accept=no > app.socket; ln -s $PWD/*.socket sockets.target.wants",
    );
    let plan = plan_for(&survey, None, &[]);
    let units = plan.uncovered().map(|place| &place.path).filter(|path| !path.starts_with('/'));
    assert_eq!(Vec::from_iter(units), ["git.socket", "bot.service"]);
}

#[needs(root)]
#[test]
fn without_the_unit_of_cron_a_line_is_covered_only_if_all_of_it_is_guarded() {
    let survey = survey_after(
        r#"printf "0 3 * * *\troot\tstead if-holder -- sh -c 'pg_dump | gzip > /dump'\n" > /etc/cron.d/whole
        echo '0 3 * * * root stead if-holder -- pg_dump | gzip > /dump' > /etc/cron.d/half"#,
    );
    let plan = plan_for(&survey, None, &[]);
    let fate = |path| plan.places.iter().find(|place| place.path == path).map(|place| &place.fate);
    assert_eq!(fate("/etc/cron.d/whole"), Some(&Fate::Release));
    assert!(matches!(fate("/etc/cron.d/half"), Some(Fate::Uncovered(_))));
    assert!(Shown::of("old", &plan, &survey).render().contains("stead if-holder -- sh -c '…'"));
}

#[needs(root)]
#[test]
fn an_application_is_copied_with_all_that_lies_beside_its_program() {
    let survey = survey_after(
        r#"cd /home; ann=$PWD/ann
        add_user ann $ann
        mkdir -p $ann/.nvm/bin $ann/shop /opt/tool /opt/digitalocean /usr/local/bin /root/dumps; cd $ann/shop
        mkdir -p releases/1 releases/2 venv/bin shared/invoices
        touch releases/1/manage.py releases/2/manage.py venv/pyvenv.cfg shared/invoices/1.pdf ../.nvm/bin/node
        touch /opt/tool/run /opt/digitalocean/agent /root/dumps/1.gz
        ln -s releases/2 current; ln -s /bin/sh venv/bin/python
        (umask 077; touch ../.pgpass ../.bash_history); chown -R 1234 $ann
        echo '@daily root pg_dump > /root/dumps/now' > /etc/cron.d/own
        cat > /usr/local/bin/systemctl <<END
#!/bin/sh
case \$* in
*service,timer) echo shop.service ;;
*FragmentPath*) echo /etc/systemd/system/shop.service ;;
*ExecStart*) echo 'argv[]=/bin/bash $ann/shop/venv/bin/python $ann/.nvm/bin/node gunicorn ;' ;;
*WorkingDirectory*) echo WorkingDirectory=$ann/shop/current ;;
esac
END
        chmod +x /usr/local/bin/systemctl"#,
    );
    let plan = plan_for(&survey, None, &[]);
    let paths = |is_so: fn(&Fate) -> bool| {
        let places = plan.places.iter().filter(|place| is_so(&place.fate) && !place.path.starts_with("/etc"));
        BTreeSet::from_iter(places.map(|place| place.path.trim_start_matches("/home")))
    };
    let code = ["/ann/.nvm", "/ann/.pgpass", "/ann/shop", "/opt/tool", "/usr/local/bin/systemctl"];
    assert_eq!(paths(|fate| *fate == Fate::Release), code.into());
    assert_eq!(paths(Fate::is_directory), ["/ann/shop/shared"].into());
    assert_eq!(paths(|fate| matches!(fate, Fate::Uncovered(_))), ["/root/dumps"].into());
    assert!(!plan.notes.concat().contains("by a link"), "{plan:?}");
}

#[needs(root)]
#[test]
fn a_hidden_directory_of_a_service_is_data_also_with_a_list_of_plugins() {
    let survey = survey_after(
        r#"cd /home; red=$PWD/red
        add_user red $red
        mkdir -p $red /usr/local/bin; cd $red; mkdir -p .flows .pm2 .cache .local/share/wiki .gems/bin .config/pip
        touch .flows/package.json .pm2/dump.pm2 .pm2/pm2.pid .cache/a .local/share/wiki/a .gems/bin/a .config/pip/a; chown -R 1234 .
        printf '%s\n' '#!/bin/sh' 'case $* in *service,timer) echo pm2.service ;; *FragmentPath*) echo /etc/systemd/system/pm2.service ;;' \
            '*User*) echo red ;; esac' > /usr/local/bin/systemctl; chmod +x /usr/local/bin/systemctl"#,
    );
    let plan = plan_for(&survey, None, &[]);
    let paths = |is_so: fn(&Fate) -> bool| paths_after("/red/", &plan, is_so);
    assert_eq!(paths(Fate::is_directory), [".flows", ".local/share/wiki"].into());
    assert_eq!(paths(|fate| !fate.is_directory()), [".config/pip", ".gems", ".pm2/dump.pm2"].into());
}

#[needs(root)]
#[test]
fn a_service_that_works_in_its_home_is_copied_in_parts_and_its_settings_make_no_code_of_its_data() {
    let survey = survey_after(
        r#"cd /home; wiki=$PWD/wiki
        add_user wiki $wiki
        mkdir -p $wiki /usr/local/bin; cd $wiki; mkdir -p .ssh .wiki .envs/a/bin files
        touch .ssh/id .bashrc .wiki/config.json .wiki/page .envs/a/bin/wiki files/a wiki.ini wiki.log users.db-wal
        printf 'SQLite format 3\0' > users.db; chown -R 1234 .
        printf '%s\n' '#!/bin/sh' 'case $* in *service,timer) echo wiki.service ;; *FragmentPath*) echo /etc/systemd/system/wiki.service ;;' \
            "*ExecStart*) echo 'argv[]=$wiki/.envs/a/bin/wiki $wiki/.wiki/config.json ;' ;;" \
            "*WorkingDirectory*) echo WorkingDirectory=$wiki ;; *User*) echo wiki ;; esac" > /usr/local/bin/systemctl
        chmod +x /usr/local/bin/systemctl"#,
    );
    let plan = plan_for(&survey, None, &[]);
    let paths = |is_so: fn(&Fate) -> bool| paths_after("/wiki/", &plan, is_so);
    assert!(plan.places.iter().all(|place| !place.path.ends_with("/wiki")), "{plan:?}");
    assert!(plan.notes.concat().contains("New files directly in that directory"), "{plan:?}");
    assert_eq!(paths(Fate::is_backed_up), [".wiki", "files", "users.db"].into());
    assert_eq!(paths(|fate| !fate.is_backed_up()), [".envs", "wiki.ini"].into());
}

#[needs(root)]
#[test]
fn containers_that_docker_does_not_list_are_not_covered() {
    let survey = survey_after(
        "cd /root; mkdir -p .local/share/docker .local/share/containers /var/lib/containers; touch .local/share/docker/a /var/lib/containers/a",
    );
    let plan = plan_for(&survey, None, &[]);
    let paths = plan
        .uncovered()
        .map(|place| place.path.trim_start_matches("/root"))
        .filter(|path| !path.starts_with("/etc"));
    assert_eq!(Vec::from_iter(paths), ["/.local/share/docker", "/var/lib/containers"]);
}

#[needs(root)]
#[test]
fn a_setting_is_found_behind_a_link() {
    let survey = survey_after(
        "mkdir /srv/app; touch /srv/app/manage.py; echo DB_PORT=5432 > /opt/env; ln -s /opt/env /srv/app/.env",
    );
    assert_eq!(Vec::from_iter(survey.database_settings.iter().map(|it| &it.file)), ["/srv/app/.env"]);
}

/// `script` makes the server's files, in namespaces of its own.
/// What follows `home` in the path of each place with such a fate.
fn paths_after<'a>(home: &str, plan: &'a Plan, is_so: fn(&Fate) -> bool) -> BTreeSet<&'a str> {
    let places = plan.places.iter().filter(|place| is_so(&place.fate));
    places.filter_map(|place| Some(place.path.split_once(home)?.1)).collect()
}

fn survey_after(script: &str) -> Survey {
    let both = format!("{EMPTY_SERVER}\n{script}\nexec env -i sh -c \"$0\"");
    let ran = Command::new("unshare")
        .args(["--mount", "--net", "sh", "-c", &both, &survey_script()])
        .output()
        .expect("unshare can be started");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    Survey::parse(&String::from_utf8_lossy(&ran.stdout)).expect("the survey is well formed")
}

//! Plans for what Debian's packages bring: stores, PHP's sessions, and settings in /etc.

use super::plan::{Fate, Plan};
use super::plan_for;
use super::tests::{site_of, survey};

const APACHE: &str =
    "unit|apache2.service|0|apache2.service|apache2\nlistener|tcp|*|80|apache2.service\nname|www.example.org";

fn planned(lines: &str) -> Plan {
    plan_for(&survey(&format!("{APACHE}\n{lines}")), Some(&survey("installed|cron")), &[])
}

#[test]
fn the_plan_says_that_later_session_files_are_not_copied() {
    let says_so = |lines: &str| planned(lines).notes.concat().contains("no session files");
    assert!(says_so("installed|php-common"));
    assert!(!says_so("installed|php-common\nsessions|/var/lib/php/sessions"));
}

#[test]
fn a_store_becomes_a_job_with_a_mirror_unless_its_data_is_not_found_or_it_takes_mail() {
    let stores = "unit|mongod.service|0|mongod.service|mongod\nunit|dovecot.service|0|dovecot.service|dovecot
place|/var/lib/mongodb|d|110|0|9|90|0\nfound|/var/lib/mongodb\nstore|/var/lib/mongodb/WiredTiger";
    let plan = planned(stores);
    assert_eq!((plan.uncovered().count(), plan.jobs.len()), (0, 3), "{plan:?}");
    let mirrors = site_of(&plan).site.files.into_values().filter(|spec| spec.mirror().is_some());
    assert_eq!(Vec::from_iter(mirrors.map(|spec| spec.path)), ["/var/mail", "/var/lib/mongodb"]);

    let plan = planned(&format!("{stores}\nlistener|tcp|*|25|postfix.service"));
    assert_eq!(Vec::from_iter(plan.uncovered().map(|place| &place.path)), ["dovecot.service"]);
    let plan = planned(&stores.replace("|d|110|", "|d|0|"));
    assert!(plan.uncovered().any(|place| place.path == "mongod.service"), "{plan:?}");
}

#[test]
fn a_store_that_a_unit_names_is_covered_like_its_directory() {
    let unit = "unit|a.service|1|a.service|a\nlistener|tcp|*|443|a.service\nplace|/srv/a|d|33|0|2|40|0\nfound|/srv/a";
    for kind in ["store|/srv/a/db", "sqlite|/srv/a/db|33"] {
        let lines = format!("{unit}\nuses|a.service|/srv/a/db\nplace|/srv/a/db|f|33|0|1|9|0\n{kind}");
        let plan = plan_for(&survey(&lines), None, &[]);
        assert_eq!(Vec::from_iter(plan.places.iter().map(|place| &place.path)), ["/srv/a"], "{plan:?}");
    }
}

#[test]
fn a_directory_in_config_is_data_if_the_service_has_written_to_it() {
    let lines = "place|/srv/a/.config/a|d|1000|0|2|40|0\nhidden|/srv/a/.config/a";
    assert_eq!(planned(lines).places[0].fate, Fate::Release);
    assert!(planned(&format!("{lines}\nwritten|/srv/a/.config/a")).places[0].fate.is_directory());
}

#[test]
fn a_directory_with_further_settings_is_copied_if_the_standby_lacks_all_its_packages() {
    let plan = planned(
        "extended|/etc/php|php-common php8.4-cli\nextended|/etc/cron.d|cron php-common
extended|/etc/mysql|mariadb-common\nextended|/etc/cloud|cloud-init",
    );
    let copied = plan.places.iter().filter(|place| place.fate == Fate::Release);
    assert_eq!(Vec::from_iter(copied.map(|place| &place.path)), ["/etc/php"]);
}

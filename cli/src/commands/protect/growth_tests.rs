//! What a later `stead protect` adds to site.toml.

use super::growth::{Growth, Wishes};
use super::steps::has_more;
use super::survey::Survey;
use super::tests::{planned, shop, site_of, survey};
use crate::site_file::SiteFile;
use serde_json::{Value, json};
use similar::TextDiff;

const SCRATCH: &str = "place|/root/drafts|d|0|0|5|9000000|0\nfound|/root/drafts";

fn protected() -> SiteFile {
    let text = site_of(&planned(&shop(), "").1).text.replace("lease = \"2s\"", "lease = \"3s\" # mine");
    SiteFile::parse("site.toml", &text).unwrap()
}

fn with_chat() -> Value {
    let mut config = shop();
    config["services"]["chat"] = json!({
        "image": "chat", "networks": { "default": null }, "ports": [{ "published": "2222", "protocol": "tcp" }],
        "volumes": [{ "type": "bind", "source": "/srv/shop/uploads", "target": "/data" }],
        "labels": { "traefik.http.routers.chat.rule": "Host(`chat.example.org`)" },
    });
    config
}

fn grown(file: &SiteFile, first: &Survey, wishes: &Wishes<'_>) -> (Growth, SiteFile) {
    let growth = Growth::find(&file.site, [first, &survey("system|debian 13|x86_64|9")], wishes);
    let mut choices = growth.choices(&file.site, ["old", "new", "tiny"].map(String::from));
    choices.statuses.insert("chat.example.org".into(), 200);
    let text = growth.added_to(file, first, &choices).unwrap();
    (growth, SiteFile::parse("site.toml", &text).unwrap())
}

#[test]
fn only_what_is_new_is_added_and_only_once() {
    let (file, first) = (protected(), planned(&with_chat(), "place|/srv/shop/uploads|d|33|0|3|20|0").0);
    assert_eq!(grown(&file, &planned(&shop(), "").0, &Wishes::default()).1.site, file.site);
    let (_, after) = grown(&file, &first, &Wishes::default());
    assert!(has_more(&after.site, &file.site) && !has_more(&file.site, &after.site));
    assert_eq!(grown(&after, &first, &Wishes::default()).1.site, after.site);
    insta::assert_snapshot!(TextDiff::from_lines(&file.text, &after.text).unified_diff().context_radius(0));
}

#[test]
fn a_directory_among_code_becomes_data_once_its_service_has_written_to_it() {
    let code = "name|www.example.org\nunit|a.service|1|a.service|a\nlistener|tcp|*|443|a.service\nuses|a.service|/srv/a\nplace|/srv/a|d|33|0|9|90|1";
    let file = site_of(&super::plan_for(&survey(code), None, &[]));
    let first = survey(&format!("{code}\nplace|/srv/a/notes|d|33|0|2|20|0"));
    let after = grown(&file, &first, &Wishes::default()).1;
    assert_eq!(Vec::from_iter(after.site.files.values().map(|spec| &spec.path)), ["/srv/a/notes"]);
    assert_eq!(grown(&after, &first, &Wishes::default()).1.site, after.site);
}

#[test]
fn what_cannot_be_covered_is_named_until_it_is_left_out() {
    let (file, first) = (protected(), planned(&shop(), &format!("{SCRATCH}\nname|other.net")).0);
    let uncovered = |growth: &Growth| Vec::from_iter(growth.plan.uncovered().map(|place| place.path.clone()));
    assert_eq!(uncovered(&grown(&file, &first, &Wishes::default()).0), ["/root/drafts", "other.net"]);
    let left_out = ["/root/drafts/".into(), "other.net".into()];
    let (growth, after) = grown(&file, &first, &Wishes { left_out: &left_out, ..Wishes::default() });
    assert!(uncovered(&growth).is_empty() && !has_more(&after.site, &file.site));
    assert!(uncovered(&grown(&after, &first, &Wishes::default()).0).is_empty());
}

#[test]
fn a_site_of_an_earlier_release_gets_no_name_that_the_operator_has_not_chosen() {
    let earlier = protected().text.replace("[accounting]\nleave_out = []\n", "");
    let file = SiteFile::parse("site.toml", &earlier).unwrap();
    let after = grown(&file, &planned(&shop(), "name|old.example.org").0, &Wishes::default()).1.site;
    assert_eq!((file.site.accounting, after.endpoints), (None, file.site.endpoints));
    assert!(after.accounting.unwrap().leaves_out("old.example.org"));
}

#[test]
fn a_new_container_is_not_added_without_its_project() {
    let (file, first) = (protected(), planned(&with_chat(), "").0);
    let obstacles = |left_out: &[String]| {
        let wishes = Wishes { left_out, ..Wishes::default() };
        Growth::find(&file.site, [&first, &survey("system|debian 13|x86_64|9")], &wishes).plan.obstacles.len()
    };
    let both = ["/srv/shop".into(), "container shop-chat-1".into()];
    assert_eq!([obstacles(&[]), obstacles(&both[..1]), obstacles(&both)], [0, 1, 0]);
}

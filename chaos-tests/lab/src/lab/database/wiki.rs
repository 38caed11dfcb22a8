//! A real application: Debian's MediaWiki, adopted from one server, while a user stays logged in.

use std::fmt::Write as _;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use stead_proto::features::database::spec::Alone;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};

use super::DatabaseLab;

const PROGRAM: &str = "/usr/share/mediawiki";
const HOME: &str = "/run/backups/wiki";
const PORT: u16 = 8_081;
const PASSWORD: &str = "a-long-enough-password";
const SETTINGS: &str = r"
$wgSessionCacheType = CACHE_DB;
$wgEnableUploads = true;
$wgUploadDirectory = '/run/backups/wiki/uploads';
$wgHashedUploadDirectory = false;
$wgFileExtensions[] = 'txt';
$wgCacheDirectory = false;";

/// A browser on one of the servers. Its cookies are the same on all.
struct User<'l> {
    lab: &'l mut DatabaseLab,
    at: usize,
}

/// Loses each server in turn, and returns a table of what the user has noticed.
pub fn survive(lab: &mut DatabaseLab, mut on_progress: impl FnMut(&str)) -> anyhow::Result<String> {
    ensure!(
        std::path::Path::new(PROGRAM).exists(),
        "MediaWiki is missing: apt-get install mediawiki php-cli php-pgsql curl"
    );
    on_progress("installing MediaWiki on a, and adopting it");
    adopt(lab)?;
    let mut user = User { lab, at: 1 };
    let token = user.token("login")?;
    user.api(&format!(
        "-F action=login -F lgname=Ann -F lgpassword={PASSWORD} --form-string 'lgtoken={token}'"
    ))?;
    let mut table =
        "| lost | next edit after | logged in | earlier edits and uploads |\n|---|---|---|---|\n".to_owned();
    for (lost, name) in ["a", "b", "c"].into_iter().enumerate() {
        on_progress(&format!("losing {name}"));
        user.at = (lost + 1) % 3;
        if lost < 2 {
            user.lab.move_to(lost)?;
        }
        user.edit(&format!("before-{name}"))?;
        user.upload(name)?;
        // What is younger than `every` may be missing until its server returns.
        for server in 0..3 {
            let has_it = format!("test -f {HOME}/uploads/From-{name}.txt");
            user.lab.until(&has_it, |lab| lab.server(server)?.shell_as("root", &has_it).map(Some))?;
        }
        user.lab.mesh.set_partitioned(lost, true)?;
        let (begun, at) = (Instant::now(), user.at);
        user.lab.server(lost)?.kill()?;
        user.lab
            .until("an edit succeeds", |lab| User { lab, at }.edit(&format!("after-{name}")).map(Some))?;
        let pause = begun.elapsed();
        let page = user.get("index.php?title=Diary\\&action=raw")?;
        for earlier in ["a", "b", "c"].into_iter().take(lost + 1) {
            ensure!(
                page.contains(&format!("before-{earlier}")) && page.contains(&format!("after-{earlier}")),
                "{page}"
            );
            ensure!(
                user.get(&format!("img_auth.php/From-{earlier}.txt"))? == format!("uploaded on {earlier}")
            );
        }
        writeln!(table, "| {name} | {} ms | yes | all there |", pause.as_millis())?;
        user.lab.mesh.set_partitioned(lost, false)?;
        user.lab.server(lost)?.boot()?;
        serve(user.lab, lost)?;
        user.lab.until_protected()?;
    }
    Ok(table)
}

fn adopt(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    for server in 0..3 {
        let script = format!("install -d -o www-data -g www-data {HOME} {HOME}/uploads");
        lab.until("the server runs", |lab| lab.server(server)?.shell_as("root", &script).map(Some))?;
    }
    lab.sql(0, "create database wiki owner shop")?;
    let install = format!(
        "php {PROGRAM}/maintenance/install.php --dbtype postgres --dbserver 127.0.0.1 --dbport 5432 --dbname wiki --dbuser shop \
         --dbpass secret --confpath {HOME} --server http://{}:{PORT} --scriptpath '' --pass {PASSWORD} Wiki Ann >&2
         cat {HOME}/LocalSettings.php",
        lab.mesh.address
    );
    let settings = lab.server(0)?.shell_as("www-data", &install)?;
    lab.apply(Alone::Write)?;
    let on = ["a", "b", "c"].into_iter().map(str::parse).collect::<Result<_, _>>()?;
    let (name, spec) = (
        "uploads".parse::<stead_proto::id::Name>()?,
        FilesSpec {
            acknowledged: Vec::new(),
            intake: Intake::default(),
            on,
            path: format!("{HOME}/uploads"),
            every_ms: 1_000,
            kind: FilesKind::Directory,
        },
    );
    lab.until("the site has the uploads", |lab| {
        lab.mesh.change_site(|site| drop(site.files.insert(name.clone(), spec.clone()))).map(Some)
    })?;
    lab.until_protected()?;
    (0..3).try_for_each(|server| {
        let script =
            format!("cat > {HOME}/LocalSettings.php << 'END'\n{settings}{SETTINGS}\n$wgDBport = 6432;\nEND");
        lab.server(server)?.shell_as("www-data", &script)?;
        serve(lab, server)
    })
}

/// PHP's own web server, which ends with its machine.
fn serve(lab: &mut DatabaseLab, server: usize) -> anyhow::Result<()> {
    let start = format!(
        "MW_CONFIG_FILE={HOME}/LocalSettings.php php -S 0.0.0.0:{PORT} -t {PROGRAM} > /dev/null 2>&1 &"
    );
    lab.until("the server runs", |lab| lab.server(server)?.shell_as("www-data", &start).map(Some))?;
    let ask = format!(
        "curl --silent --show-error --fail 'http://127.0.0.1:{PORT}/api.php?action=query&format=json'"
    );
    lab.until("the wiki answers", |lab| lab.server(server)?.shell(&ask).map(Some)).map(drop)
}

impl User<'_> {
    /// Fails unless the user is still logged in.
    fn edit(&mut self, text: &str) -> anyhow::Result<()> {
        let token = self.token("csrf")?;
        self.api(&format!(
            "-F action=edit -F assert=user -F title=Diary -F appendtext=,{text} --form-string 'token={token}'"
        ))
        .map(drop)
    }

    fn upload(&mut self, name: &str) -> anyhow::Result<()> {
        let (token, file) = (self.token("csrf")?, self.lab.mesh.directory.join("upload.txt"));
        std::fs::write(&file, format!("uploaded on {name}"))?;
        let file = file.display();
        self.api(&format!(
            "-F action=upload -F filename=From-{name}.txt -F file=@{file} --form-string 'token={token}'"
        ))
        .map(drop)
    }

    fn token(&mut self, kind: &str) -> anyhow::Result<String> {
        let answer = self.api(&format!("-F action=query -F meta=tokens -F type={kind}"))?;
        Ok(answer
            .pointer(&format!("/query/tokens/{kind}token"))
            .and_then(Value::as_str)
            .context("no token")?
            .into())
    }

    fn api(&mut self, fields: &str) -> anyhow::Result<Value> {
        let answer: Value = serde_json::from_str(&self.get(&format!("api.php -F format=json {fields}"))?)?;
        ensure!(answer.get("error").is_none(), "{answer}");
        Ok(answer)
    }

    /// Through the site's public address.
    fn get(&mut self, rest: &str) -> anyhow::Result<String> {
        let (address, jar) = (self.lab.mesh.address, self.lab.mesh.directory.join("cookies"));
        let (options, jar) =
            ("--silent --show-error --fail --connect-timeout 0.2 --max-time 20", jar.display());
        self.lab
            .server(self.at)?
            .shell_as("root", &format!("curl {options} -b {jar} -c {jar} http://{address}:{PORT}/{rest}"))
    }
}

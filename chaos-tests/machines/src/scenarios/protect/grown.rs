//! The operator adds an application to his protected server, and types the same `stead protect` again.

use super::{PROTECT, Scene, cases};
use crate::world::World;
use anyhow::ensure;

const ADD_RECORD: &str = "printf 'server 10.90.1.2\\nupdate add news.example.org 60 A 10.90.2.2\\nsend\\n' | nsupdate -k dns.token";
const ADD_CERTIFICATE: &str = r#"cd /opt/proxy
openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=news -addext subjectAltName=DNS:news.example.org -keyout tls/news.key -out tls/news.pem
text=$(sed '1s,}],}\, { certFile: /tls/news.pem\, keyFile: /tls/news.key }],' server.yml) && echo "$text" > server.yml
docker compose restart"#;
const API: &str = "curl --silent --fail --max-time 3 --insecure --include --user me:a-long-password https://news.example.org/v1/categories";
const EDIT: (&str, &str) = ("home = \"web1\"", "home = \"web1\" # my own remark\nhome_after = \"1h\"");
const NEW_PARTS: [&str; 5] =
    ["container news-miniflux-1", "container news-store-1", "/opt/news", "news_cache", "news.example.org"];

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::SHARED_PROXY)?;
    scene.protect()?;
    let Scene { laptop, visitor, web1, case, .. } = &mut scene;
    laptop.edit_site(EDIT.0, EDIT.1)?;
    laptop.enter("stead apply site.toml --yes")?;

    println!("web1 gets a second project");
    laptop.shell.run(ADD_RECORD)?;
    web1.run(include_str!("grown.sh"))?;
    laptop.wait_for(&format!("{API} --data '{{\"title\": \"written before\"}}'"))?;
    let away = laptop.try_to_enter("stead away 3w")?;
    ensure!(away.exit_code == Some(3), "`stead away` does not say no");
    let status = laptop.try_to_enter("stead status")?;
    let unbroken = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    for part in NEW_PARTS {
        ensure!(unbroken(&away.text).contains(part), "`stead away` does not name {part}");
        ensure!(unbroken(&status.text).contains(part), "`stead status` does not name {part}");
    }

    let (protect, before) =
        (format!("{PROTECT} --leave-out /root/scratch"), laptop.shell.run("cat site.toml")?);
    let refusal = laptop.try_to_enter(&protect)?;
    ensure!(unbroken(&refusal.text).contains("that of another name"), "the missing certificate is not named");
    ensure!(laptop.shell.run("cat site.toml")? == before, "site.toml has changed");
    web1.run(ADD_CERTIFICATE)?;
    visitor.wait_until_served()?;
    visitor.report("before the second `stead protect`");
    laptop.enter(&protect)?;
    visitor.wait_until_served()?;
    visitor.report("during the second `stead protect`");
    let site = laptop.shell.run("cat site.toml")?;
    print!("{site}");
    ensure!(site.contains(EDIT.1), "the operator's edit is lost");

    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    ensure!(visitor.wait_until_served()? == "web2");
    visitor.report("after the loss of power");
    laptop.wait_for(&format!("{API} | grep -i -e 'x-server: web2' -e 'written before' | wc -l | grep 2"))?;
    laptop.wait_for(&format!("{API} --data '{{\"title\": \"written afterwards\"}}'"))?;
    let web2 = world.machine("web2")?.shell()?;
    web2.run("grep kept /var/lib/docker/volumes/news_cache/_data/file && test ! -e /root/scratch")?;
    visitor.check_writes(case.site, &web2)
}

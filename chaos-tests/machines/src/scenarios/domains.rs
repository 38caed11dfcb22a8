//! Two sites on the same servers and ports, in two zones.

use super::{DEPLOY, HOLDER};
use crate::sites::SHOP;
use crate::world::World;

/// Adds the zone example.net. Its bare name points to the first server.
const SECOND_ZONE: &str = r#"
    echo 'zone "example.net" { type primary; file "/var/lib/bind/example.net"; update-policy { grant stead zonesub A AAAA TXT; }; };' \
        >> /etc/bind/named.conf.local
    printf '$TTL 60\n@ SOA ns.example.org. hostmaster 1 3600 600 86400 10\n@ NS ns.example.org.\n@ A 10.90.2.2\n' > /var/lib/bind/example.net
    chown bind /var/lib/bind/example.net
    rndc reconfig
    cd ca
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=example.net -keyout net.key -out net.pem \
        -CA root.pem -CAkey root.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:example.net
    for server in web1 web2; do scp net.pem net.key $server:/etc/ssl/; done"#;
const SECOND_SITE: &str = r#"
    echo 'server { listen 443 ssl; listen [::]:443 ssl; server_name example.net; ssl_certificate /etc/ssl/net.pem;
        ssl_certificate_key /etc/ssl/net.key; return 200 "second site on $hostname"; }' > /etc/nginx/sites-enabled/wine
    systemctl reload nginx"#;
const VISIT: &str = "curl --silent --max-time 3 --cacert ca/trusted.pem https://example.net/";

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = SHOP.boot(world)?;
    laptop.shell.run(SECOND_ZONE)?;
    world.machine("web1")?.shell()?.run(SECOND_SITE)?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    laptop.edit_site("[endpoint.www]\n", "[endpoint.www]\naliases = ['example.net']\n")?;
    laptop.enter("stead apply site.toml --yes")?;
    let wait_for_problem = |words: &str| {
        laptop.wait_for(&format!("{{ stead status || true; }} | grep '{words}'")).map(|line| print!("{line}"))
    };
    println!("the standby lacks the second site");
    wait_for_problem("On web2, https://example.net/")?;
    world.machine("web2")?.shell()?.run(SECOND_SITE)?;
    laptop.wait_for("stead status")?;
    laptop.wait_for("dig +short example.net | grep 10.90.3.2")?;
    visitor.check_undisturbed("while the alias is added", "web1")?;

    println!("the holder loses power");
    world.machine("web1")?.lose_power()?;
    for name in ["www.example.org", "example.net"] {
        laptop.wait_for(&format!("[ \"$(dig +short {name})\" = 10.90.3.2 ]"))?;
    }
    laptop.wait_for(&format!("{VISIT} | grep 'second site on web2'"))?;
    world.machine("web1")?.boot()?;
    laptop.wait_for("stead status")?;

    println!("the key may no longer change the second zone");
    laptop
        .shell
        .run("sed -i '/example.net/s/grant stead/deny stead/' /etc/bind/named.conf.local; rndc reconfig")?;
    laptop.try_to_enter("timeout 20 stead move www --to web1")?;
    wait_for_problem("example.net: .*does not let the key")?;
    laptop.wait_for(&format!("{VISIT} | grep 'second site on web1'"))?;
    laptop.shell.run("sed -i 's/deny stead/grant stead/' /etc/bind/named.conf.local; rndc reconfig")?;
    laptop.wait_for("stead status")?;
    laptop.wait_for_status(HOLDER, "web1")
}

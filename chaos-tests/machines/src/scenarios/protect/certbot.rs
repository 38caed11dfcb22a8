//! The operator gives certbot's certificate a new name, as he did before `stead protect`.

use super::{Scene, cases};
use crate::world::World;
use anyhow::ensure;

const ADD_RECORD: &str = "printf 'server 10.90.1.2\\nupdate add docs.example.org 60 A 10.90.2.2\\nsend\\n' | nsupdate -k dns.token";
const EXPAND: &str = r"mkdir /var/lib/challenges
sed -i -e 's/server_name www.example.org/& docs.example.org/' \
    -e 's,return 301 .*,location /.well-known/ { root /var/lib/challenges; } location / { & },' /etc/nginx/sites-enabled/site
systemctl reload nginx
certbot certonly --non-interactive --expand --webroot --webroot-path /var/lib/challenges --server https://ca.example.org:14000/dir \
    --domain www.example.org --domain docs.example.org --deploy-hook 'systemctl reload nginx'";
const VISIT: &str =
    "curl --silent --fail --max-time 3 --include --cacert ca/trusted.pem https://docs.example.org/";

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::NOTES)?;
    scene.protect()?;
    let Scene { laptop, visitor, web1, .. } = &mut scene;

    println!("certbot gets a second name");
    laptop.shell.run(ADD_RECORD)?;
    web1.run(EXPAND)?;
    laptop.shell.run(&format!("timeout 10 sh -c 'until {VISIT}; do sleep 0.2; done'"))?;
    visitor.check_undisturbed("while certbot ran", "web1")?;
    print!("{}", laptop.wait_for("{ stead status || true; } | grep -F docs.example.org")?);

    println!("site.toml gets it too");
    laptop
        .edit_site("names = [\"www.example.org\"]", "names = [\"www.example.org\", \"docs.example.org\"]")?;
    laptop.edit_site("[endpoint.www]\n", "[endpoint.www]\naliases = [\"docs.example.org\"]\n")?;
    laptop.enter("stead apply site.toml --yes")?;
    laptop.enter("stead sync --yes")?;
    laptop.wait_for("stead status")?;
    world.machine("web1")?.lose_power()?;
    ensure!(visitor.wait_until_served()? == "web2");
    laptop.wait_for(&format!("{VISIT} | grep -i 'x-server: web2'")).map(drop)
}

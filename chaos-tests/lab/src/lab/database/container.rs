//! PostgreSQL in Docker. Each server runs its own Docker, with an image that is made of this machine's programs and
//! laid out like the official one. `STEAD_TEST_ENTRYPOINT` may name that image's start script. Otherwise the container first runs
//! `/run/database/before-start`, if a test has made that.

use stead_proto::features::database::spec::Installation;

use super::DatabaseLab;

/// Runs at each boot. Docker writes to these directories.
const DOCKER: &str = r#"
unshare --mount sh -ec "mount -t tmpfs tmpfs /etc/docker; mount -t tmpfs tmpfs /opt
    exec dockerd --data-root /run/backups/docker --storage-driver vfs --cgroup-parent /$CGROUP \
        --bridge none --iptables=false --ip-forward=false" > /run/backups/docker.log 2>&1 &"#;

const IMAGE: &str = r#"
until docker info > /dev/null 2>&1; do sleep 0.2; done
mkdir /run/backups/image
cd /run/backups/image
mkdir -p usr/bin usr/lib usr/lib64 usr/local/bin etc tmp run/postgresql var/lib/postgresql/data docker-entrypoint-initdb.d
ln -s usr/bin usr/lib usr/lib64 .
ln -s /run var/run
tools=$(cd /usr/bin; realpath -s sh dash bash cat chmod chown cp cut date df du env find flock getconf getent grep head id ls mkdir mv rm \
    rmdir sed setpriv sleep sync tail tar touch tr)
libraries=$(ldd $tools $PROGRAMS/* 2> /dev/null | grep -o '/lib[^ :]*[.]so[^ ]*' | sort -u | sed 's,^,/usr,')
cp -L --parents $tools $libraries .
cp -a --parents "$(dirname "$PROGRAMS")" /usr/share/postgresql /usr/share/zoneinfo/UTC /usr/share/zoneinfo/Etc /etc/passwd /etc/group .
rm -rf usr/lib/postgresql/*/lib/bitcode
chown postgres: run/postgresql var/lib/postgresql/data
chmod -R a+rX usr
chmod 1777 tmp
printf '#!/bin/sh\nshift\nexec setpriv --reuid postgres --regid postgres --clear-groups "$@"\n' > usr/local/bin/gosu
printf '%s\n' '#!/bin/sh' '[ ! -e "$PGDATA/../before-start" ] || sh "$PGDATA/../before-start"' 'exec gosu postgres "$@"' > start
[ -z "$ENTRYPOINT" ] || cp "$ENTRYPOINT" start
chmod 755 start usr/local/bin/gosu
tar --create . | docker import --change "ENV PATH=/usr/local/bin:/usr/bin:$PROGRAMS" --change 'ENTRYPOINT ["/start"]' \
    --change 'CMD ["postgres"]' --change 'VOLUME /var/lib/postgresql/data' - postgres
docker create --name db --restart always --stop-signal INT --network host --env POSTGRES_PASSWORD=secret --env PGDATA=/var/lib/postgresql/data/main \
    --volume /run/database:/var/lib/postgresql/data postgres"#;

/// The name of the containers' control groups, which outlive their servers. They are removed with this.
#[derive(Debug)]
pub(super) struct Cgroups(String);

impl DatabaseLab {
    /// Gives a and b a container, and starts that of a with the database. Call it before the site has that.
    pub fn use_containers(&mut self) -> anyhow::Result<()> {
        self.server(0)?.shell("pg_ctl stop")?;
        let entrypoint = std::env::var("STEAD_TEST_ENTRYPOINT").unwrap_or_default();
        let name = self.directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let boot = format!("\nCGROUP={name}{DOCKER}");
        self.cgroups = Some(Cgroups(name));
        for i in 0..2 {
            self.server(i)?.reboot_with(&boot)?;
            self.until("a server has started", |lab| lab.server(i)?.shell("true").map(Some))?;
            let variables = format!("PROGRAMS='{}' ENTRYPOINT='{entrypoint}'", self.server(i)?.programs);
            self.server(i)?.shell_as("root", &format!("{variables}{IMAGE}"))?;
        }
        self.server(0)?.shell_as("root", "docker start db")?;
        self.installation = Installation::Container("db".into());
        Ok(())
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        let remove = r#"find /sys/fs/cgroup/"$0" /sys/fs/cgroup/*/"$0" -depth -type d -delete"#;
        // Only one of the two layouts exists.
        let _ = std::process::Command::new("sh").args(["-c", remove, &self.0]).output();
    }
}

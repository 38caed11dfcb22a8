//! The backup of a mirror. A standby takes no snapshot while `tar` reads.
//!
//! **Invariant.** An archive is of one instant: it fails if anything has changed meanwhile.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use stead_proto::features::files::spec::{Mirror, Owners};
use tokio::process::Command;

use super::attribute_totals::Totals;
use crate::base::clock;
use crate::features::files::sandbox::{Purpose, User};
use crate::features::files::tree::Tree;

/// Its time is when the directory was last whole and current. A backup holds a shared lock on it.
const MARKER: &str = "current";
const AGE_MAX: Duration = Duration::from_secs(1_800);
/// The kernel's times lag behind the clock by less. So this pause keeps the changes before a backup apart from those during it.
const TICK_MAX: Duration = Duration::from_millis(50);
/// Defines `describe OWNERS EXPRESSION…`, which prints a checksum of the entries that `find` gets with that expression: their names, kinds,
/// modes, times, sizes, and links of both kinds. `OWNERS` has how many belong to each. Archives have that checksum, so it does not change.
/// `tar` stores no socket, and no hard link of a pipe.
const DESCRIBE_TREE: &str = r#"
describe() {
    owners=$1; shift
    find . "$@" ! -type s \( -type p -printf '0 ' -o -printf '%i ' \) -printf '%p %y %m %Ts %l' \
        \( -type f -printf '%s\0' -o -printf '\0' \) $for_each | sort -z -S 400M -t ' ' -k 2 |
        tr '\n\0' '?\n' | { awk '{ if (!($1 in first)) first[$1] = NR; $1 = first[$1]; print }'; echo "$owners"; } | sha256sum | cut -c -64
}
"#;
/// Gets an option for the owners, and the excluded paths. Those are plain, so the shell may split them.
const SCRIPT: &str = r#"set -f; for path; do not_read="$not_read --exclude=./$path" not_checked="$not_checked -path ./$path -o"; done
left_out="( $not_checked -name .stead-* ) -prune -o"
checksum=$(describe "$(find . $left_out ! -type s -printf '%U/%G\n' | sort -S 400M | uniq -c)" $left_out)
tar --create --pax-option="comment=stead-tree-$checksum-attributes-$ATTRIBUTES,globexthdr.name=GlobalHead,globexthdr.mtime=0" \
    --sort=name --format=posix --pax-option=delete=atime,delete=ctime,exthdr.name=%d/PaxHeaders/%f --sparse --acls \
    --xattrs --xattrs-include='user.*' --warning=no-file-ignored --warning=no-file-changed $0 --exclude='.stead-*' --anchored $not_read . || [ $? = 1 ] || exit
changed=$(find . $left_out -newerct "@$BEGUN" -print -quit) && [ -z "$changed" ] && exit
echo 'error: the directory has changed during the backup. Only a standby can keep it still' >&2; exit 1"#;
/// The parts of a script that unpacks its input, enters the result, and fails unless that has the checksum in the archive's first header.
/// Only root could give files away, so the owners are those that `tar` lists. So are the ACLs, which may name accounts that this server lacks,
/// and the attributes. Older archives have no [`Totals`] of those.
pub(crate) const UNPACK: [&str; 2] = [
    DESCRIBE_TREE,
    r#"dd bs=1024 count=1 iflag=fullblock status=none > header
mkdir tree; mkfifo copy
{ tar --list -vv --acls --xattrs --xattrs-include='user.*' 2> /dev/null || true; cat > /dev/null; } < copy | awk -F , '
    /^  a: / { for (n = 1; n <= NF; n++) named += ($n !~ /::/) }
    /^  x: / { attributes++; bytes += substr($0, 6, index(substr($0, 6), " ")) }
    END { printf "%.0f-%.0f-%.0f\n", named, attributes, bytes }' > totals &
cat header - | tee copy | {
    tar --extract --directory tree --same-permissions --no-same-owner --numeric-owner --delay-directory-restore --warning=no-timestamp -vv > list
    cat > /dev/null
}
wait $!; rm copy
if wanted=$(grep -aoE 'stead-tree-[0-9a-f]{64}-attributes-[0-9-]+' header) && [ "${wanted#*-attributes-}" != "$(cat totals)" ]; then
    echo 'error: the ACLs or attributes differ from those that were backed up' >&2
    exit 1
fi
cd tree
for_each='-type d ! -perm -500 -exec chmod u+rx {} ;'
found=$(describe "$(cut -d ' ' -f 2 ../list | sort | uniq -c)")
if wanted=$(grep -aoE 'comment=stead-tree-[0-9a-f]{64}' ../header) && [ "${wanted##*-}" != "$found" ]; then
    echo 'error: the unpacked files differ from those that were backed up' >&2
    exit 1
fi
chmod -R u+rw .
"#,
];

/// Blocks.
pub(in crate::features::files) fn command(
    tree: Tree,
    mirror: &Mirror,
    home: &Path,
) -> io::Result<(Command, File)> {
    let marker = File::open(home.join(MARKER)).ok();
    let is_current = |marker: &File| {
        let at = marker.lock_shared().and_then(|()| marker.metadata()?.modified());
        at.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < AGE_MAX))
    };
    let marker =
        marker.filter(is_current).ok_or_else(|| io::Error::other("this server's copy is not current"))?;
    let root = User { id: 0, group: 0, other_groups: Vec::new() };
    let mut command = tree.command_of(&root, "/bin/sh", Purpose::Archive)?;
    let owners = if mirror.owners == Owners::Numbers { "--numeric-owner" } else { "" };
    command.args(["-c", &[DESCRIBE_TREE, SCRIPT].concat(), owners]).args(&mirror.exclude);

    let begun_ms = clock::unix_ms() + 1;
    std::thread::sleep(TICK_MAX);
    command.env("BEGUN", format!("{}.{:03}", begun_ms / 1_000, begun_ms % 1_000));
    command.env("ATTRIBUTES", Totals::of(tree.into_top(), &mirror.exclude)?.to_string());
    Ok((command, marker))
}

/// The marker, for the thread of the mirror.
pub(super) struct Marker(File);

impl Marker {
    pub(super) fn open(home: &Path) -> io::Result<Self> {
        crate::features::files::trash::make_directory(home)?;
        let is_new = !home.join(MARKER).exists();
        let marker = Self(fs::OpenOptions::new().create(true).append(true).open(home.join(MARKER))?);
        if is_new {
            marker.set_current(None)?;
        }
        Ok(marker)
    }

    /// Returns `false` during a backup. Otherwise none begins until this is dropped.
    pub(super) fn try_lock(&self) -> bool {
        self.0.try_lock().is_ok()
    }

    /// `None` if the directory is not whole.
    pub(super) fn set_current(&self, age: Option<Duration>) -> io::Result<()> {
        self.0.set_modified(
            age.and_then(|age| SystemTime::now().checked_sub(age)).unwrap_or(SystemTime::UNIX_EPOCH),
        )
    }
}

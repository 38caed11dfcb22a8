//! What an archive of a mirror says about itself, and the script that unpacks it and compares.
//!
//! **Invariant.** [`comment`] computes from a manifest what the script computes from the unpacked files.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::manifest::Kind;
use super::members::Member;
use crate::base::attributes::{ACCESS_LISTS, ACL_GROUP, ACL_HEADER, ACL_USER};
use crate::base::text::hex;

const ACL_ENTRY_BYTES: usize = 8;
/// Defines `describe OWNERS EXPRESSION…`, which prints a checksum of the entries that `find` gets with that expression: their names, kinds,
/// modes, times, sizes, and links of both kinds. `OWNERS` has how many belong to each. Archives have that checksum, so it does not change.
/// Not every `awk` takes the same characters for blanks, so `tr` makes spaces of the doubtful ones.
const DESCRIBE_TREE: &str = r#"
describe() {
    owners=$1; shift
    find . "$@" ! -type s \( -type p -printf '0 ' -o -printf '%i ' \) -printf '%p %y %m %Ts %l' \
        \( -type f -printf '%s\0' -o -printf '\0' \) $for_each | sort -z -S 400M -t ' ' -k 2 |
        tr '\n\0\r\f\v' '?\n   ' | { awk '{ if (!($1 in first)) first[$1] = NR; $1 = first[$1]; print }'; echo "$owners"; } | sha256sum | cut -c -64
}
"#;
/// The parts of a script that unpacks its input, enters the result, and fails unless that has the checksum in the archive's first header.
/// Only root could give files away, so the owners are those that `tar` lists. So are the ACLs, which may name accounts that this server lacks,
/// and the attributes. Older archives have no totals of those.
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

/// For the archive's first header.
pub(super) fn comment(members: &[Member<'_>]) -> String {
    format!("stead-tree-{}-attributes-{}", checksum(members), attribute_totals(members))
}

/// That of `describe`.
fn checksum(members: &[Member<'_>]) -> String {
    let mut lines = Vec::from_iter(members.iter().map(|member| (description(member), member)));
    lines.sort_by(|(first, _), (second, _)| first.cmp(second));

    let mut hasher = Sha256::new();
    // By inode. All pipes count as one.
    let mut first_lines = BTreeMap::new();
    for (number, (line, member)) in (1_usize..).zip(&lines) {
        let inode = (member.inode.kind != Kind::Pipe).then_some(member.source);
        hasher.update(first_lines.entry(inode).or_insert(number).to_string());
        let line = Vec::from_iter(line.iter().map(|byte| if *byte == b'\n' { b'?' } else { *byte }));
        for word in line.split(|byte| b" \t\r\x0b\x0c".contains(byte)).filter(|word| !word.is_empty()) {
            hasher.update(b" ");
            hasher.update(word);
        }
        hasher.update(b"\n");
    }

    let mut owners = BTreeMap::<String, usize>::new();
    for member in members {
        *owners.entry(format!("{}/{}", member.inode.user, member.inode.group)).or_default() += 1;
    }
    for (owner, count) in owners {
        hasher.update(format!("{count:7} {owner}\n"));
    }
    hex(&hasher.finalize())
}

/// What `find` prints after the inode.
fn description(Member { name, inode, .. }: &Member<'_>) -> Vec<u8> {
    let (letter, rest) = match &inode.kind {
        Kind::Directory => ('d', Vec::new()),
        Kind::File => ('f', inode.bytes.to_string().into_bytes()),
        Kind::SymbolicLink(target) => ('l', target.clone()),
        Kind::Pipe => ('p', Vec::new()),
        Kind::Socket => ('s', Vec::new()),
    };
    let (seconds, _) = inode.modified;
    [name.clone(), format!(" {letter} {:o} {seconds} ", inode.mode).into_bytes(), rest].concat()
}

/// The entries of ACLs that name an account, and the number and size of the other attributes.
fn attribute_totals(members: &[Member<'_>]) -> String {
    let (mut named, mut attributes, mut attribute_bytes) = (0, 0, 0);
    let with_content = members.iter().filter(|member| member.link_to.is_none());
    for (name, value) in with_content.flat_map(|member| &member.inode.attributes) {
        if ACCESS_LISTS.contains(&name.as_slice()) {
            let entries = value.strip_prefix(&ACL_HEADER).unwrap_or_default().chunks(ACL_ENTRY_BYTES);
            named += entries.filter(|entry| matches!(entry, [ACL_USER | ACL_GROUP, ..])).count();
        } else {
            attributes += 1;
            attribute_bytes += value.len();
        }
    }
    format!("{named}-{attributes}-{attribute_bytes}")
}

//! Counts the rows of a SQLite snapshot, and looks for damage.
//!
//! **Invariant.** A snapshot comes from the application or from another server. Its names leave `sqlite3` only in hexadecimal, and
//! return only as quoted identifiers.

use std::io;

use stead_proto::features::files::brake::Contents;
use tokio::runtime::Runtime;

use super::shell::{self, Connection};
use crate::features::files::sandbox::Purpose;
use crate::features::files::tree::Tree;

const TABLES: &str = "select hex(name) from sqlite_master where type = 'table' and rootpage > 0
  and name not like 'sqlite\\_%' escape '\\' limit 10000";

/// Prints the first damage, or nothing. An application can replace SQLite's collations and functions, and this `sqlite3` would then
/// expect another order or content of an index. So of the findings about indexes, only those count that depend on neither.
pub(crate) const FIRST_DAMAGE: &str = "pragma ignore_check_constraints = on;
with plain(ending) as (
  select ' index ' || i.name from sqlite_master t, pragma_index_list(t.name) i
  where t.type = 'table' and t.rootpage > 0 and not i.partial
    and not exists (select 1 from pragma_index_xinfo(i.name) where cid = -2 or upper(coll) <> 'BINARY')
    and not exists (select 1 from pragma_table_xinfo(t.name) where hidden > 1))
select integrity_check from pragma_integrity_check
where integrity_check like '*** in database%'
  or exists (select 1 from plain where substr(integrity_check, -length(ending)) = ending)
limit 1";

/// How much of a snapshot is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    Rows,
    /// Also every page and index, which takes many times as long.
    Integrity,
}

/// What this `sqlite3` cannot read, such as a table with a collation of the application, is left out.
pub(super) fn examine(runtime: &Runtime, tree: &Tree, snapshot: &str, depth: Depth) -> io::Result<Contents> {
    let mut is_malformed = false;
    let mut ask = |sql: &str| {
        let sqlite3 = tree.command("sqlite3", Purpose::ReadDatabase)?;
        match Connection::open(runtime, sqlite3, &shell::unchanging(snapshot))?.query(sql) {
            Err(error) if error.kind() == io::ErrorKind::Other => {
                is_malformed |= error.to_string().contains("disk image is malformed");
                Ok(None)
            }
            answer => answer.map(Some),
        }
    };
    let listed = ask(TABLES)?;
    let all = Vec::from_iter(listed.iter().flat_map(|names| names.lines()).map(name_of));
    let tables = Vec::from_iter(all.iter().flatten());
    let counts = match ask(&counting(&tables))? {
        Some(counts) => counts,
        None => ask(&format!(".bail off\n{}", counting(&tables)))?.unwrap_or_default(),
    };
    let mut contents = Contents::default();
    for (number, rows) in counts.lines().filter_map(|line| line.split_once('|')) {
        if let (Some(table), Ok(rows)) =
            (number.parse().ok().and_then(|at: usize| tables.get(at)), rows.parse())
        {
            contents.rows.insert((*table).clone(), rows);
        }
    }
    contents.is_partial = listed.is_none() || contents.rows.len() < all.len();
    let mut findings = None;
    if depth == Depth::Integrity {
        findings = ask(FIRST_DAMAGE)?;
        if findings.is_none() {
            findings = ask(
                "pragma ignore_check_constraints = on; select 1 from pragma_quick_check where quick_check like '*** in database%'",
            )?;
        }
    }
    contents.is_damaged = is_malformed || findings.is_some_and(|findings| !findings.is_empty());
    Ok(contents)
}

/// `None` unless it is one line of UTF-8.
fn name_of(hex: &str) -> Option<String> {
    let byte = |digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok();
    let name = String::from_utf8(hex.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?).ok()?;
    (!name.contains(char::is_control)).then_some(name)
}

fn counting(tables: &[&String]) -> String {
    let mut sql = String::new();
    for (number, table) in tables.iter().enumerate() {
        let quoted = table.replace('"', "\"\"");
        sql.push_str(&format!("select {number}, count(*) from \"{quoted}\" not indexed;\n"));
    }
    sql + "select 0"
}

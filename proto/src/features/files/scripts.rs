//! Tells a script among uploads, which is the usual web shell, from the application's own scripts.
//!
//! This notices a common break-in. It does not stop an intruder who knows these rules.

use super::{FilePath, directories_above};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};

/// A longer script counts as one that [can act](can_act), unless it ends at once.
pub const READ_BYTES_MAX: usize = 16 << 10;
/// Those that the stock settings of web servers run.
const EXTENSIONS: [&str; 12] =
    ["php", "php3", "php4", "php5", "php7", "php8", "phar", "pht", "phtml", "jsp", "jspx", "cgi"];
/// These can make a script of any other file.
const SETTINGS: [&str; 2] = [".htaccess", ".user.ini"];
/// A directory has code if one in so many of the files below it is a script.
const CODE_SHARE: u32 = 10;

/// What a directory had when it was first seen whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Baseline {
    /// Those that are among uploads.
    pub scripts: BTreeSet<FilePath>,
    /// Whether a directory has code, if that is not as in its parent. The top one has an empty path.
    pub has_code: BTreeMap<Vec<u8>, bool>,
}

impl Baseline {
    /// Each file comes with whether it is a script that can act.
    pub fn of<'a>(files: impl Iterator<Item = (&'a FilePath, bool)>) -> Self {
        let (mut counts, mut scripts) = (BTreeMap::<&[u8], (u32, u32)>::new(), Vec::new());
        for (path, is_script) in files {
            for directory in path.directories() {
                let (all, of_scripts) = counts.entry(directory).or_default();
                (*all, *of_scripts) = (all.saturating_add(1), of_scripts.saturating_add(is_script.into()));
            }
            scripts.extend(is_script.then_some(path));
        }
        let mut baseline = Self::default();
        // A directory comes before those in it.
        for (directory, (all, of_scripts)) in counts {
            let has_code = of_scripts.saturating_mul(CODE_SHARE) >= all;
            if has_code != baseline.is_among_code(directory) {
                baseline.has_code.insert(directory.into(), has_code);
            }
        }
        baseline.scripts = scripts.into_iter().filter(|path| !baseline.expects(path)).cloned().collect();
        baseline
    }

    /// Whether a script at this path is the application's. Many compile their templates into a cache.
    #[must_use]
    pub fn expects(&self, path: &FilePath) -> bool {
        let is_in_cache = path.parts().0.any(|directory| directory.eq_ignore_ascii_case(b"cache"));
        is_in_cache || self.scripts.contains(path) || self.is_among_code(path.as_bytes())
    }

    fn is_among_code(&self, path: &[u8]) -> bool {
        let mut outwards = directories_above(path).rev().chain([b"".as_slice()]);
        outwards.find_map(|directory| self.has_code.get(directory)) == Some(&true)
    }
}

#[must_use]
pub fn has_script_name(path: &FilePath) -> bool {
    let mut pieces = path.parts().1.rsplitn(2, |byte| *byte == b'.');
    let (Some(extension), Some(_)) = (pieces.next(), pieces.next()) else { return false };
    is_settings(path) || EXTENSIONS.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(extension))
}

/// Whether a file with the name of a script, and with this `start`, can do anything. Applications put an empty `index.php` or an
/// `.htaccess` among their uploads in order to protect them.
#[must_use]
pub fn can_act(path: &FilePath, start: &[u8]) -> bool {
    let (text, is_cut) = (String::from_utf8_lossy(start).to_lowercase(), start.len() >= READ_BYTES_MAX);
    if is_settings(path) {
        return is_cut || text.lines().any(enables_scripts);
    }
    let code: String = text.split_whitespace().collect();
    if ["<?phpexit;", "<?phpexit();", "<?phpdie;", "<?phpdie();"].iter().any(|end| code.starts_with(end)) {
        return false;
    }
    is_cut || ["(", "`", "$", "#!", "include", "require"].iter().any(|sign| code.contains(sign))
}

fn is_settings(path: &FilePath) -> bool {
    SETTINGS.iter().any(|name| name.as_bytes() == path.parts().1)
}

fn enables_scripts(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let sets_handler = matches!(words.next(), Some("addhandler" | "addtype" | "sethandler" | "forcetype"));
    (sets_handler && words.next().is_some_and(|handler| handler.contains("php")))
        || line.contains("auto_prepend_file")
        || line.contains("auto_append_file")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_only_protects_a_directory_is_no_script() {
        for (name, content, is_script) in [
            ("a/index.php", "<?php\n// Silence is golden.", false),
            ("log.php", "<?php exit; ?>\r\nlogin (failed)", false),
            (".htaccess", "SetHandler none\nRemoveHandler .php\nAddType text/plain .php", false),
            ("php", "<?php phpinfo();", false),
            ("a.php/notes.txt", "<?php phpinfo();", false),
            ("a/photo.jpg.PHP", "GIF89a<?php phpinfo();", true),
            ("index.php", "<?php include 'photo.jpg';", true),
            ("a.phtml", &" ".repeat(READ_BYTES_MAX), true),
            ("a/.htaccess", "  AddType application/x-httpd-php .jpg\r\n", true),
            (".user.ini", "auto_prepend_file=photo.jpg", true),
        ] {
            let path = path(name);
            assert_eq!(has_script_name(&path) && can_act(&path, content.as_bytes()), is_script, "{name}");
        }
    }

    #[test]
    fn a_script_is_expected_where_there_was_code() {
        let mut files = Vec::from(["plugins/a/a.php", "plugins/a/a.css", "uploads/old.php"].map(path));
        files.extend((0..12).map(|number| path(&alloc::format!("uploads/2026/{number}.jpg"))));
        let baseline = Baseline::of(files.iter().map(|path| (path, has_script_name(path))));
        for expected in ["plugins/b/b.php", "uploads/old.php", "uploads/cache/1/page.php", "drop-in.php"] {
            assert!(baseline.expects(&path(expected)), "{expected}");
        }
        for new in ["uploads/new.php", "uploads/2026/a.php", "uploads/2027/01/a.php"] {
            assert!(!baseline.expects(&path(new)), "{new}");
        }
        assert!(!Baseline::default().expects(&path("a.php")));
    }

    fn path(text: &str) -> FilePath {
        Vec::from(text).try_into().unwrap()
    }
}

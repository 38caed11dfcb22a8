//! Fuzz targets for configuration and evidence files.

use std::path::Path;
use stead::bundle;
use stead::context::Context;
use stead::site_file::{self, SiteFile};

pub(super) fn agent(text: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(text) else { return false };
    stead::agent_file::parse("agent.toml", Path::new("/etc/stead"), text, false).is_ok()
}

pub(super) fn context(text: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(text) else { return false };
    let base = Path::new("/etc/stead/operator");
    let Ok(context) = Context::parse("context.toml", base, text) else { return false };
    let written = context.write(&context.operator_key.to_string_lossy());
    assert_eq!(Context::parse("context.toml", base, &written).as_ref(), Ok(&context), "{written}");
    true
}

/// A site must survive a round trip through its file format.
pub(super) fn site(text: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(text) else { return false };
    let Ok(file) = SiteFile::parse("site.toml", text) else { return false };
    let written = site_file::write(&file.site);
    let again = SiteFile::parse("site.toml", &written).map(|file| file.site);
    assert_eq!(again, Ok(file.site), "{written}");
    true
}

/// An evidence bundle from an untrusted source.
pub(super) fn bundle(text: &[u8]) -> bool {
    bundle::verify::verify(text, None).is_ok()
}

//! Remembers on disk which URLs have been pages on this server. Otherwise an agent that starts while the site's files are gone
//! would take the error page for the site.

use std::path::Path;

use sha2::{Digest as _, Sha256};
use stead_proto::features::pages::fetch::Response;
use stead_proto::features::pages::spec::Page;
use tokio::fs;

use crate::base::text::hex;

/// Records `response`, and returns whether this or an earlier one was a page. Each such URL has an empty file.
pub(super) async fn has_been_a_page(data_dir: &Path, page: &Page, response: &Response) -> bool {
    let directory = data_dir.join("pages");
    let file = directory.join(hex(&Sha256::digest(page.to_string())));
    if fs::try_exists(&file).await.unwrap_or(false) {
        return true;
    }
    if response.is_a_page() {
        // After a full disk, the next response tries again.
        let _ = fs::create_dir_all(directory).await;
        let _ = fs::write(file, "").await;
    }
    response.is_a_page()
}

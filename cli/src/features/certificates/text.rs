//! The table of certificates.

use super::json::Certificate;
use crate::render::{Paint, Table};
use crate::words::date;

pub(crate) fn table(certificates: &[Certificate], paint: Paint) -> String {
    let mut table = Table::new(["certificate", "node", "state", "expires", "next order"]);
    for one in certificates {
        let [expires, renews] =
            [one.expires_unix_ms, one.renews_unix_ms].map(|at| at.map(date).unwrap_or_default());
        table.row([one.name.clone(), one.node.clone(), one.state.into(), expires, renews]);
    }
    table.render(paint)
}

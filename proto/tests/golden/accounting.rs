//! Samples of what a site leaves out, and of what it does not account for.

use stead_proto::admin::Status;
use stead_proto::features::absence::accounting::{Accounting, Part};
use stead_proto::features::absence::forecast::Forecast;
use stead_proto::features::absence::waivers::Waivers;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::site::Site;

use crate::sample::{Samples, every};
use crate::views;

pub(crate) fn add(samples: &mut Samples) {
    let accounting = Accounting { leave_out: ["/a".into()].into() };
    samples.add("accounting::Accounting", accounting.clone(), LIMIT);
    samples.add("site::Site::accounting", Site { accounting: Some(accounting), ..Site::default() }, LIMIT);
    let parts = every!(Part: Container("c".into()); Unit("u".into()); Path("/a".into()); Host("h".into()););
    samples.add_all("accounting::Part", parts, LIMIT);
    let unaccounted = Some(vec![Part::Path("/a".into())]);
    let forecast = Forecast { unaccounted: unaccounted.clone(), ..Forecast::default() };
    samples.add("forecast::Forecast::unaccounted", forecast, LIMIT);
    samples.add("admin::Status::unaccounted", Status { unaccounted, ..views::status() }, LIMIT);
    let away = Waivers { items: ["worker.service".into()].into() };
    samples.add("waivers::Waivers", away.clone(), LIMIT);
    samples.add("site::Site::away", Site { away, ..Site::default() }, LIMIT);
}

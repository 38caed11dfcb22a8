//! Writes a [`View`] as an HTML page and as an Atom feed (RFC 4287). Equal views give equal bytes.

use std::fmt::Write as _;
use std::path::Path;

use stead_proto::features::status_page::spec::StatusPageSpec;

use super::view::{Condition, DAYS_SHOWN, Event, Impact, View};
use crate::base::text::uuid;
use crate::holding::{document, escape};

pub(super) const PAGE: &str = "index.html";
pub(super) const FEED: &str = "feed.xml";

const STYLE: &str = "body { align-content: start; } main { width: 100%; box-sizing: border-box; }
h2 { font-size: 1.15rem; margin-top: 2.5rem; } ol { list-style: none; padding: 0; } li { margin: 1rem 0; }
time { display: block; font-size: .9rem; opacity: .75; } a { color: inherit; }
.now { border-left: .4rem solid #b7791f; padding: .6rem 1rem; background: #8881; font-weight: 600; }
.Working { border-color: #2f855a; } .Down { border-color: #c4342b; }
";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) page: String,
    pub(super) feed: String,
}

impl Files {
    pub(super) fn write(&self, directory: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join(PAGE), &self.page)?;
        std::fs::write(directory.join(FEED), &self.feed)
    }
}

pub(super) fn files(spec: &StatusPageSpec, view: &View) -> Files {
    Files { page: page(spec, view), feed: feed(spec, view) }
}

fn page(spec: &StatusPageSpec, view: &View) -> String {
    let now = match view.condition {
        Condition::Working => "The site is working.",
        Condition::Impaired => "Parts of the site are not working.",
        Condition::Down => "The site is unavailable.",
        Condition::Unknown => "The current state is unknown.",
    };
    let mut body = format!("<p class=\"now {:?}\">{now}</p>\n", view.condition);
    if !spec.message.is_empty() {
        let _ = writeln!(body, "<p>{}</p>", escape(&spec.message));
    }
    let item = |event: &Event| {
        let (exact, shown) =
            (time(event.from_unix_ms, RFC_3339), time(event.from_unix_ms, "%Y-%m-%d %H:%M UTC"));
        format!("<li><time datetime=\"{exact}\">{shown}</time>{}</li>\n", sentence(event))
    };
    let items: String = view.events.iter().map(item).collect();
    let list = if items.is_empty() { "<p>No incidents.</p>".into() } else { format!("<ol>\n{items}</ol>") };
    let _ = write!(
        body,
        "<h2>The last {DAYS_SHOWN} days</h2>\n{list}\n<p><a href=\"{FEED}\">Subscribe to the feed</a></p>"
    );
    let head = format!(
        "<meta http-equiv=\"refresh\" content=\"60\">\n\
         <link rel=\"alternate\" type=\"application/atom+xml\" href=\"{FEED}\">\n<style>\n{STYLE}</style>\n"
    );
    document("en", &spec.title, &head, &body)
}

fn feed(spec: &StatusPageSpec, view: &View) -> String {
    let updated = |event: &Event| event.until_unix_ms.unwrap_or(event.from_unix_ms);
    let entry = |event: &Event| {
        format!(
            "<entry><id>{}</id><title>{text}</title><published>{}</published><updated>{}</updated>\
             <content>{text}</content></entry>\n",
            urn(event.id),
            time(event.from_unix_ms, RFC_3339),
            time(updated(event), RFC_3339),
            text = sentence(event),
        )
    };
    format!(
        "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<feed xmlns=\"http://www.w3.org/2005/Atom\">\n<id>{}</id>\n\
         <title>{title}</title>\n<author><name>{title}</name></author>\n<updated>{}</updated>\n{}</feed>\n",
        urn(view.id),
        time(view.events.iter().map(updated).fold(view.changed_unix_ms, u64::max), RFC_3339),
        String::from_iter(view.events.iter().map(entry)),
        title = escape(&spec.title),
    )
}

fn sentence(event: &Event) -> String {
    let lasted =
        event.until_unix_ms.map(|until| match until.saturating_sub(event.from_unix_ms).div_ceil(60_000) {
            0 | 1 => "less than a minute".into(),
            minutes @ ..120 => format!("{minutes} minutes"),
            minutes => format!("{} hours", (minutes + 30) / 60),
        });
    match (event.impact, lasted) {
        (Impact::Interrupted, _) => "There was a brief interruption.".into(),
        (Impact::Unavailable, None) => "The site is unavailable.".into(),
        (Impact::Unavailable, Some(lasted)) => format!("The site was unavailable for {lasted}."),
        (Impact::Partial, None) => "Parts of the site are not working.".into(),
        (Impact::Partial, Some(lasted)) => format!("Parts of the site were not working for {lasted}."),
    }
}

const RFC_3339: &str = "%Y-%m-%dT%H:%M:%SZ";

fn time(unix_ms: u64, format: &str) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or_default().strftime(format).to_string()
}

fn urn(id: [u8; 16]) -> String {
    format!("urn:uuid:{}", uuid(id))
}

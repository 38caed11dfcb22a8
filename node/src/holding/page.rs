//! The holding page's HTML and HTTP headers.
//!
//! **Invariant.** The page is self-contained: no scripts, fonts, images or other hosts. The operator's text
//! is always escaped.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_proto::limits::TEXT_BYTES_MAX;
use stead_proto::site::holding::Translation;

use crate::base::http_request::Head;

/// The default for `Retry-After`.
pub const RETRY_AFTER_S: u32 = 120;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The heading and the window's title; cut after [`TEXT_BYTES_MAX`] bytes.
    pub title: String,
    /// One paragraph; cut after [`TEXT_BYTES_MAX`] bytes.
    pub message: String,
    /// For the `Retry-After` header, in seconds.
    pub retry_after_s: u32,
    /// The language tag of `title` and `message`.
    pub language: String,
    /// By lower-case language tag.
    pub translations: BTreeMap<String, Translation>,
}

impl Default for Page {
    fn default() -> Self {
        Self {
            title: "We will be right back".into(),
            message:
                "This site cannot be shown at the moment. The fault is on our side, it has been noticed, and \
                      the site is being brought back. Please try again in a few minutes."
                    .into(),
            retry_after_s: RETRY_AFTER_S,
            language: "en".into(),
            translations: BTreeMap::new(),
        }
    }
}

impl Page {
    /// Answers every request with the page, in the visitor's language if there is a translation.
    pub(super) fn responses(&self) -> Responses {
        let vary = if self.translations.is_empty() { "" } else { "Vary: Accept-Language\r\n" };
        let headers = format!("Retry-After: {}\r\nCache-Control: no-store\r\n{vary}", self.retry_after_s);
        let response =
            |page: &Self| Response::new("503 Service Unavailable", &headers, "text/html", &html(page));
        let mut named = BTreeMap::from([(self.language.clone(), response(self))]);
        for (language, Translation { title, message }) in self.translations.clone() {
            named.insert(language.clone(), response(&Self { title, message, language, ..Self::default() }));
        }
        Responses { by: ChosenBy::Language, named, other: response(self) }
    }
}

/// All that a server can answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Responses {
    pub(crate) by: ChosenBy,
    pub(crate) named: BTreeMap<String, Response>,
    pub(crate) other: Response,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChosenBy {
    #[default]
    Language,
    /// The last part of the path, so that a web server may pass on any prefix.
    FileName,
}

/// A response as it goes over the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Response {
    head: String,
    whole: String,
}

impl Responses {
    pub(super) fn to(&self, request: &Head) -> &Response {
        let name = match self.by {
            ChosenBy::Language => request.language(self.named.keys().map(String::as_str)),
            ChosenBy::FileName => request.path().rsplit('/').next(),
        };
        name.and_then(|name| self.named.get(name)).unwrap_or(&self.other)
    }
}

impl Response {
    /// Each of the `headers` ends in CRLF.
    pub(crate) fn new(status: &str, headers: &str, media_type: &str, body: &str) -> Self {
        let head = format!(
            "HTTP/1.1 {status}\r\n\
             {headers}\
             Content-Type: {media_type}; charset=utf-8\r\n\
             Content-Length: {}\r\n\
             Connection: close\r\n\
             \r\n",
            body.len(),
        );
        let whole = [head.as_str(), body].concat();
        Self { head, whole }
    }

    /// For GET and whatever else a client may send.
    pub(super) fn whole(&self) -> &[u8] {
        self.whole.as_bytes()
    }

    /// For HEAD (RFC 9110 §9.3.2): the same without the page.
    pub(super) fn head(&self) -> &[u8] {
        self.head.as_bytes()
    }
}

fn html(page: &Page) -> String {
    document(&page.language, &page.title, "", &format!("<p>{}</p>", escape(&page.message)))
}

/// A page with a heading. `head` and `body` are HTML.
pub(crate) fn document(language: &str, title: &str, head: &str, body: &str) -> String {
    let (language, title) = (escape(language), escape(title));
    format!(
        r#"<!doctype html>
<html lang="{language}">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>{title}</title>
<style>
:root {{ color-scheme: light dark; }}
body {{ margin: 0; min-height: 100vh; display: grid; place-items: center; background: #fafaf8; color: #222;
  font: 1.125rem/1.6 system-ui, sans-serif; }}
main {{ max-width: 34rem; padding: 2rem; overflow-wrap: anywhere; }}
h1 {{ font-size: 1.75rem; line-height: 1.25; }}
@media (prefers-color-scheme: dark) {{ body {{ background: #16181b; color: #e6e6e3; }} }}
</style>
{head}</head>
<body>
<main dir="auto">
<h1>{title}</h1>
{body}
</main>
</body>
</html>
"#
    )
}

/// For HTML and XML.
pub(crate) fn escape(text: &str) -> String {
    let text = text.get(..text.floor_char_boundary(TEXT_BYTES_MAX)).unwrap_or_default();
    text.chars().fold(String::new(), |mut escaped, c| {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            c if c.is_control() => escaped.push(' '),
            c => escaped.push(c),
        }
        escaped
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_text_is_escaped() {
        let title = "<script>alert('x')</script> & \"co\"\n".into();
        let html = html(&Page { title, message: "é".repeat(1_000), ..Page::default() });
        assert!(
            html.contains("<h1>&lt;script&gt;alert(&#39;x&#39;)&lt;/script&gt; &amp; &quot;co&quot; </h1>")
        );
        assert!(html.contains(&format!("<p>{}</p>", "é".repeat(150))));
        assert!(!html.contains("<script"));
    }

    #[test]
    fn the_page_loads_nothing_from_anywhere() {
        let html = html(&Page::default());
        for word in ["http:", "https:", "//", "src=", "href=", "url(", "@import"] {
            assert!(!html.contains(word), "{word}");
        }
    }
}

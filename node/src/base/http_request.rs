//! The head of an HTTP request, as far as the error page, the status page and the metrics need it.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _};

/// Bytes of a request's head that are read before it is answered anyway.
pub const HEAD_BYTES_MAX: usize = 8 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Head {
    bytes: Vec<u8>,
    newlines: u8,
    complete: bool,
}

impl Head {
    /// `None` if the client has left, or does not speak HTTP. The caller sets the deadline.
    pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Self>> {
        let (mut head, mut chunk) = (Self::default(), [0; 1_024]);
        while !head.complete {
            let bytes = stream.read(&mut chunk).await?;
            head.take(chunk.get(..bytes).unwrap_or_default());
            if bytes == 0 || head.not_http() {
                return Ok(None);
            }
        }
        Ok(Some(head))
    }

    pub(crate) fn is_get(&self) -> bool {
        self.bytes.starts_with(b"GET ")
    }

    fn take(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        for byte in bytes {
            self.newlines = match byte {
                b'\n' => self.newlines + 1,
                b'\r' => self.newlines,
                _ => 0,
            };
            if self.newlines == 2 {
                self.complete = true;
                return;
            }
        }
        self.complete = self.bytes.len() >= HEAD_BYTES_MAX;
    }

    pub(crate) fn is_head(&self) -> bool {
        self.bytes.starts_with(b"HEAD ")
    }

    /// A method is a word of letters; a TLS handshake, for one, begins with 0x16.
    fn not_http(&self) -> bool {
        self.bytes.first().is_some_and(|byte| !byte.is_ascii_alphabetic())
    }

    /// Without the query.
    pub(crate) fn path(&self) -> &str {
        self.lines().next().and_then(|line| line.split([' ', '?']).nth(1)).unwrap_or_default()
    }

    /// The visitor's favourite among these lower-case language tags (RFC 9110 §12.5.4). `de-AT` also accepts `de`, and
    /// failing that `de-ch`.
    pub(crate) fn language<'a>(&self, offered: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
        let mut headers = self.lines().filter_map(|line| line.split_once(':'));
        let header =
            headers.find(|(name, _)| name.eq_ignore_ascii_case("accept-language"))?.1.to_ascii_lowercase();
        let mut wanted: Vec<(f32, &str)> = header.split(',').filter_map(weighted).take(32).collect();
        wanted.sort_by(|one, other| other.0.total_cmp(&one.0));
        wanted.into_iter().find_map(|(_, tag)| {
            let related = offered.clone().filter(|other| other.split('-').next() == tag.split('-').next());
            related.min_by_key(|other| (*other != tag, !tag.starts_with(other), other.len()))
        })
    }

    fn lines(&self) -> impl Iterator<Item = &str> {
        self.bytes.split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok())
    }
}

/// One item of the header with its weight, unless that is zero.
fn weighted(item: &str) -> Option<(f32, &str)> {
    let (tag, weight) = item.split_once(';').unwrap_or((item, "q=1"));
    let weight: f32 = weight.trim().strip_prefix("q=")?.parse().ok()?;
    (weight > 0.0).then_some((weight, tag.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(chunks: &[&[u8]]) -> Head {
        let mut head = Head::default();
        for chunk in chunks {
            assert!(!head.complete);
            head.take(chunk);
        }
        head
    }

    #[test]
    fn a_head_ends_with_an_empty_line_however_it_is_cut() {
        assert!(head(&[b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"]).complete);
        assert!(head(&[b"GET / HTTP/1.1\r\nHost: a\r", b"\n\r", b"\n"]).complete);
        assert!(head(&[b"GET /\n\n"]).complete);
        assert!(!head(&[b"GET / HTTP/1.1\r\nHost: a\r\n"]).complete);
        assert!(head(&[b"GET /", &[b'x'; HEAD_BYTES_MAX]]).complete);
    }

    #[test]
    fn methods_are_told_apart_however_they_are_cut() {
        assert!(head(&[b"HE", b"AD", b" / HTTP/1.1\r\n\r\n"]).is_head());
        assert!(!head(&[b"GET / HTTP/1.1\r\n\r\n"]).is_head());
        assert!(head(&[b"\x16\x03\x01"]).not_http());
        assert!(!head(&[b"P"]).not_http());
    }

    #[test]
    fn a_visitor_gets_the_nearest_of_his_languages() {
        for (header, expected) in [
            ("de-AT,de;q=0.9,en;q=0.8", Some("de")),
            ("fr, EN-us;q=0.7, de;q=0.3", Some("en")),
            ("en;q=0.2, pt", Some("pt-br")),
            ("de-CH", Some("de-ch")),
            ("de;q=0, fr", None),
            (";;,q=,*;q=NaN", None),
        ] {
            let head = head(&[format!("GET /a?b HTTP/1.1\r\nACCEPT-Language: {header}\r\n\r\n").as_bytes()]);
            assert_eq!(
                (head.path(), head.language(["de", "de-ch", "en", "pt-br"].into_iter())),
                ("/a", expected)
            );
        }
    }
}

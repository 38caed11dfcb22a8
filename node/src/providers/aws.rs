//! The AWS client: requests signed with Signature Version 4, responses in XML.
//!
//! **Invariant.** The secret key is never sent, and no error contains it.

use std::time::Duration;

use jiff::Timestamp;
use ring::{digest, hmac};
use ureq::http::{Method, Request, StatusCode};
use zeroize::Zeroizing;

use crate::api::{Failure, is_safe, setting};
use crate::base::secret_file;
use crate::base::text::hex;

const TIMEOUT: Duration = Duration::from_secs(8);
const ANSWER_BYTES_MAX: u64 = 1024 * 1024;

/// An authenticated client for one AWS service.
#[derive(Debug)]
pub(crate) struct Aws {
    url: String,
    scope: Scope,
    key: Key,
}

/// The credential scope of a signature.
#[derive(Clone, Debug)]
struct Scope {
    service: &'static str,
    region: String,
}

/// An IAM access key.
struct Key {
    file: String,
    id: String,
    secret: Zeroizing<String>,
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Key").field("id", &self.id).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(crate) struct Reply {
    status: StatusCode,
    text: String,
    key_file: String,
}

impl Aws {
    /// The service behind `url`, with the key in `file`.
    pub(crate) fn open(url: &str, service: &'static str, region: &str, file: &str) -> Result<Self, Failure> {
        if !is_safe(url) {
            return Err(Failure::Refused(format!(
                "requests to {url} would be sent in clear text: use https://"
            )));
        }
        let text = secret_file::read(file)?;
        let key = Key::parse(file, &text)?;
        let scope = Scope { service, region: region.into() };
        Ok(Self { url: url.trim_end_matches('/').into(), scope, key })
    }

    /// `query` must be sorted by key.
    pub(crate) fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Reply, Failure> {
        let query: Vec<String> =
            query.iter().map(|(key, value)| format!("{key}={}", encoded(value))).collect();
        self.call(Method::GET, path, &query.join("&"), String::new())
    }

    /// Calls an action of a service that takes everything in the query, as EC2 and IAM do.
    pub(crate) fn action(
        &self,
        version: &str,
        action: &str,
        arguments: &[(&str, &str)],
    ) -> Result<Reply, Failure> {
        let mut query = [&[("Action", action), ("Version", version)], arguments].concat();
        query.sort_unstable();
        self.get("/", &query)
    }

    pub(crate) fn post(&self, path: &str, body: String) -> Result<Reply, Failure> {
        self.call(Method::POST, path, "", body)
    }

    fn call(&self, method: Method, path: &str, query: &str, body: String) -> Result<Reply, Failure> {
        let transient = |why: String| Failure::Transient(format!("AWS: {why}"));
        let host = self.url.split_once("://").map_or("", |(_, host)| host);
        let time = Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
        let headers = [("host", host), ("x-amz-date", &time)];
        let signed = Signed { method: method.as_str(), path, query, headers: &headers, body: &body };
        let authorization = authorization(&self.key, &self.scope, &time, &signed);
        let uri = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{uri}", self.url))
            .header("x-amz-date", &time)
            .header("authorization", authorization);
        let body = (!body.is_empty()).then_some(("application/xml", body));
        let (status, text) = super::exchange::exchange(TIMEOUT, request, body, ANSWER_BYTES_MAX)
            .map_err(|error| transient(error.to_string()))?;
        // IAM sends no XML declaration.
        if !text.trim_start().starts_with("<?xml") && !text.contains("xmlns=\"https://iam.amazonaws.com/") {
            return Err(transient(format!("the response ({status}) is not from AWS")));
        }
        Ok(Reply { status, text, key_file: self.key.file.clone() })
    }
}

impl Reply {
    /// The AWS error code, if the call failed.
    pub(crate) fn code(&self) -> Option<String> {
        if self.status.is_success() {
            return None;
        }
        // Route 53 reports this error without a `Code` element.
        let special = "InvalidChangeBatch";
        element(&self.text, "Code").or_else(|| self.text.contains(special).then(|| special.into()))
    }

    /// The body of a successful response.
    pub(crate) fn checked(self) -> Result<String, Failure> {
        if self.status.is_success() {
            return Ok(self.text);
        }
        let code = self.code().unwrap_or_else(|| "no error code".into());
        let message = element(&self.text, "Message").unwrap_or_default();
        let why = format!("AWS says: {message} ({code}, {})", self.status.as_u16());
        if code == "Throttling"
            || self.status.is_server_error()
            || [StatusCode::TOO_MANY_REQUESTS, StatusCode::LOCKED].contains(&self.status)
        {
            return Err(Failure::Transient(why));
        }
        if [StatusCode::FORBIDDEN, StatusCode::UNAUTHORIZED].contains(&self.status)
            || code == "RequestExpired"
        {
            return Err(Failure::Refused(format!(
                "{why}: check this server's clock, and that the key in {} is complete, active, and has \
                 this permission",
                self.key_file
            )));
        }
        if code == "Blocked" || self.status == StatusCode::PAYMENT_REQUIRED {
            return Err(Failure::Refused(format!("{why}: check your account")));
        }
        Err(Failure::Refused(why))
    }
}

impl Key {
    /// Parses the format of `~/.aws/credentials`, or `ID:SECRET`.
    fn parse(file: &str, text: &str) -> Result<Self, secret_file::Error> {
        let lines = || text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let pair = setting(text, "aws_access_key_id").zip(setting(text, "aws_secret_access_key"));
        let pair = pair.or_else(|| lines().find(|line| !line.is_empty())?.split_once(':'));
        let is_word = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        let (id, secret) = pair.filter(|(id, secret)| is_word(id) && is_word(secret)).ok_or_else(|| {
            secret_file::Error::invalid(file, "no access key found; put ID:SECRET on the first line, or use the format of ~/.aws/credentials")
        })?;
        Ok(Self { file: file.into(), id: id.into(), secret: Zeroizing::new(secret.into()) })
    }
}

/// The signed parts of a request.
struct Signed<'a> {
    method: &'a str,
    path: &'a str,
    /// Sorted by key and percent-encoded.
    query: &'a str,
    /// Sorted by lowercase name.
    headers: &'a [(&'a str, &'a str)],
    body: &'a str,
}

/// The header that authenticates the request and protects it from changes.
fn authorization(key: &Key, scope: &Scope, time: &str, request: &Signed<'_>) -> String {
    let Signed { method, path, query, headers, body } = request;
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let names: Vec<&str> = headers.iter().map(|(name, _)| *name).collect();
    let names = names.join(";");
    let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{}", hashed(body));
    let day = time.get(..8).unwrap_or_default();
    let place = format!("{day}/{}/{}/aws4_request", scope.region, scope.service);
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{place}\n{}", hashed(&canonical));
    let first = Zeroizing::new(format!("AWS4{}", *key.secret));
    let steps = [day, &scope.region, scope.service, "aws4_request", &text];
    let signature = steps.iter().fold(first.as_bytes().to_vec(), |key, step| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), step.as_bytes()).as_ref().to_vec()
    });
    let signature = hex(&signature);
    format!("AWS4-HMAC-SHA256 Credential={}/{place}, SignedHeaders={names}, Signature={signature}", key.id)
}

fn hashed(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

/// Percent-encodes a query value.
pub(crate) fn encoded(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

/// The unescaped text of the first `tag` element. AWS uses no comments, and attributes only on the root.
pub(crate) fn element(xml: &str, tag: &str) -> Option<String> {
    let (_, rest) = xml.split_once(&format!("<{tag}>"))?;
    let (text, _) = rest.split_once(&format!("</{tag}>"))?;
    let plain = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
    Some(plain.iter().fold(text.to_owned(), |text, (code, letter)| text.replace(code, letter)))
}

/// The raw contents of every `tag` element.
pub(crate) fn elements(xml: &str, tag: &str) -> Vec<String> {
    let (begin, end) = (format!("<{tag}>"), format!("</{tag}>"));
    let inside = |rest: &str| rest.split_once(&end).map(|(inside, _)| inside.to_owned());
    xml.split(&begin).skip(1).filter_map(inside).collect()
}

/// Escapes text for XML.
pub(crate) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Result<(String, String), secret_file::Error> {
        Key::parse("aws.key", text).map(|key| (key.id.clone(), key.secret.to_string()))
    }

    /// The example of AWS' own documentation of the signature.
    #[test]
    fn a_signature_is_the_one_that_aws_makes() {
        let key = Key::parse("", "AKIDEXAMPLE:wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY").unwrap();
        let time = "20150830T123600Z";
        let headers = [
            ("content-type", "application/x-www-form-urlencoded; charset=utf-8"),
            ("host", "iam.amazonaws.com"),
            ("x-amz-date", time),
        ];
        let query = "Action=ListUsers&Version=2010-05-08";
        let request = Signed { method: "GET", path: "/", query, headers: &headers, body: "" };
        let scope = Scope { service: "iam", region: "us-east-1".into() };
        assert_eq!(
            authorization(&key, &scope, time, &request),
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/iam/aws4_request, \
             SignedHeaders=content-type;host;x-amz-date, \
             Signature=5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7"
        );
    }

    #[test]
    fn a_key_is_read_from_both_kinds_of_files() {
        let both = Some(("AKID".into(), "abc/+=".into()));
        let file = "[default]\r\naws_access_key_id = AKID\r\naws_secret_access_key = abc/+=\r\n";
        for text in
            ["AKID:abc/+=", "\u{feff}AKID:abc/+=\r\n", file, &file.to_uppercase().replace("ABC", "abc")]
        {
            assert_eq!(key(text).ok(), both, "{text}");
        }
        for text in ["", "AKID", "my key is s3cret:s3cret"] {
            let why = key(text).unwrap_err().to_string();
            assert!(why.contains("ID:SECRET") && !why.contains("s3cret"), "{why}");
        }
    }

    #[test]
    fn elements_are_found_one_in_another() {
        let xml = "<A><B><Name>x</Name></B><B><Name>&quot;y &amp; z&quot;</Name></B></A>";
        let names = elements(xml, "B").iter().filter_map(|b| element(b, "Name")).collect::<Vec<_>>();
        assert_eq!(names, ["x", "\"y & z\""]);
        assert_eq!(element(xml, "C"), None);
    }

    #[test]
    fn an_error_status_without_a_code_is_a_failure() {
        let checked =
            |status| Reply { status, text: "<?xml?><html/>".into(), key_file: "key".into() }.checked();
        assert!(matches!(checked(StatusCode::BAD_GATEWAY), Err(Failure::Transient(_))));
        assert!(matches!(checked(StatusCode::FORBIDDEN), Err(Failure::Refused(_))));
    }
}

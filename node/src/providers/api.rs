//! The HTTP client for provider and DNS APIs: JSON over HTTPS, with a token from a file.
//!
//! **Invariant.** Every call has a deadline and a response size limit, and no error contains the token. A
//! response that is not JSON is an error, so a proxy's error page is never read as an empty list.

use std::net::IpAddr;
use std::time::Duration;

use base64ct::{Base64, Encoding as _};
use serde_json::Value;
use ureq::http::{Method, Request, StatusCode, request::Builder};
use zeroize::Zeroizing;

use super::exchange::exchange;
use crate::base::secret_file;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(8);
/// A page of records is far below this.
const ANSWER_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// A longer line means that this is the wrong file.
const TOKEN_BYTES_MAX: usize = 4 * 1024;

/// Why an API call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A conditional change failed because the data changed after it was read.
    #[error("the records were changed concurrently")]
    Changed,
    /// Transient: a retry may succeed.
    #[error("{0}")]
    Transient(String),
    /// Permanent until the operator acts. The text says what to change.
    #[error("{0}")]
    Refused(String),
}

impl From<tokio::task::JoinError> for Failure {
    fn from(crash: tokio::task::JoinError) -> Self {
        Self::Transient(crash.to_string())
    }
}

impl From<secret_file::Error> for Failure {
    fn from(error: secret_file::Error) -> Self {
        Self::Refused(error.to_string())
    }
}

/// An authenticated client for one service.
#[derive(Debug)]
pub(crate) struct Api {
    within: Duration,
    /// The service's name in messages.
    name: &'static str,
    url: String,
    token_file: String,
    credentials: Box<dyn Credentials>,
}

/// A service's authentication scheme.
pub(crate) trait Credentials: Send {
    /// Adds the headers for a request with this body.
    fn sign(&self, request: Builder, body: &str) -> Builder;
}

impl std::fmt::Debug for dyn Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials")
    }
}

/// The name and the value of a header that is the same for all requests.
pub(crate) struct Header(pub(crate) &'static str, pub(crate) Zeroizing<String>);

impl Credentials for Header {
    fn sign(&self, request: Builder, _: &str) -> Builder {
        request.header(self.0, self.1.as_str())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) body: Value,
}

impl Api {
    /// Uses the bearer token in the first line of `token_file`. `url` overrides the default URL `own`.
    pub(crate) fn open(
        name: &'static str,
        own: &str,
        url: Option<&str>,
        token_file: &str,
    ) -> Result<Self, Failure> {
        let bearer = format!("Bearer {}", *token(token_file)?);
        Self::connect(name, own, url, token_file, TIMEOUT, Header("authorization", bearer.into()))
    }

    /// As [`Self::open`], with basic authentication (`USER:PASSWORD` in the file) and a custom timeout.
    pub(crate) fn with_password(
        name: &'static str,
        own: &str,
        url: Option<&str>,
        token_file: &str,
        within: Duration,
    ) -> Result<Self, Failure> {
        let both = token(token_file)?;
        let basic = format!("Basic {}", Base64::encode_string(both.as_bytes()));
        Self::connect(name, own, url, token_file, within, Header("authorization", basic.into()))
    }

    /// As [`Self::open`], with credentials that the caller read from `token_file`.
    pub(crate) fn connect(
        name: &'static str,
        own: &str,
        url: Option<&str>,
        token_file: &str,
        within: Duration,
        credentials: impl Credentials + 'static,
    ) -> Result<Self, Failure> {
        let url = url.unwrap_or(own).trim_end_matches('/');
        if !is_safe(url) {
            return Err(Failure::Refused(format!("{url} would get the token in clear text: use https://")));
        }
        Ok(Self {
            within,
            name,
            url: url.into(),
            token_file: token_file.into(),
            credentials: Box::new(credentials),
        })
    }

    pub(crate) fn get(&self, path: &str) -> Result<Answer, Failure> {
        self.send(Method::GET, path, None)
    }

    pub(crate) fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Answer, Failure> {
        self.call(method, path, body.map(|body| ("application/json", body.to_string())))
    }

    pub(crate) fn post_form(&self, path: &str, form: String) -> Result<Answer, Failure> {
        self.call(Method::POST, path, Some(("application/x-www-form-urlencoded", form)))
    }

    fn call(&self, method: Method, path: &str, body: Option<(&str, String)>) -> Result<Answer, Failure> {
        let transient = |why: String| Failure::Transient(format!("{}: {why}", self.name));
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header("accept", "application/json");
        let request = self.credentials.sign(request, body.as_ref().map_or("", |(_, body)| body));
        let (status, text) = exchange(self.within, request, body, ANSWER_BYTES_MAX)
            .map_err(|error| transient(error.to_string()))?;
        let body = if text.trim().is_empty() { Ok(Value::Null) } else { serde_json::from_str(&text) };
        let body = body.map_err(|_| transient(format!("the response ({status}) is not JSON")))?;
        self.classify(Answer { status, body })
    }

    /// Classifies the errors that mean the same at every service.
    fn classify(&self, answer: Answer) -> Result<Answer, Failure> {
        let status = answer.status;
        let code = answer.body.pointer("/error/code").and_then(Value::as_str);
        let is_busy = status == StatusCode::TOO_MANY_REQUESTS || status == StatusCode::LOCKED;
        if is_busy || status.is_server_error() || code == Some("RATE_LIMIT_EXCEEDED") {
            return Err(Failure::Transient(self.describe(&answer)));
        }
        if status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN {
            return Err(Failure::Refused(format!(
                "{} (check that the token in {} is complete, not expired, and has this permission)",
                self.describe(&answer),
                self.token_file
            )));
        }
        if status == StatusCode::PAYMENT_REQUIRED {
            return Err(Failure::Refused(format!("{}: check your account", self.describe(&answer))));
        }
        Ok(answer)
    }

    /// The body of a successful response. A conflict is transient; any other error is permanent.
    pub(crate) fn checked(&self, answer: Answer) -> Result<Value, Failure> {
        match answer.status {
            status if status.is_success() => Ok(answer.body),
            StatusCode::CONFLICT => Err(Failure::Transient(self.describe(&answer))),
            _ => Err(Failure::Refused(self.describe(&answer))),
        }
    }

    /// Gets a resource that must exist.
    pub(crate) fn read(&self, path: &str) -> Result<Value, Failure> {
        self.checked(self.get(path)?)
    }

    /// Describes a response, quoting the service's error message.
    pub(crate) fn describe(&self, answer: &Answer) -> String {
        let words = ["/errors/0/message", "/error/message", "/message", "/error"];
        let words = words.iter().find_map(|place| answer.body.pointer(place)?.as_str());
        match words {
            Some(words) => format!("{} says: {words} ({})", self.name, answer.status.as_u16()),
            None => format!("{} answers {}", self.name, answer.status),
        }
    }
}

/// Whether the connection is encrypted, or stays on this machine or in a private network.
#[must_use]
pub fn is_safe(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://") else { return url.starts_with("https://") };
    let host = rest.split(['/', '?']).next().unwrap_or_default();
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host).trim_matches(['[', ']']);
    match host.parse() {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_private(),
        Ok(IpAddr::V6(address)) => address.is_loopback() || address.is_unique_local(),
        Err(_) => host == "localhost",
    }
}

/// The text at a JSON pointer.
pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    value.pointer(pointer)?.as_str()
}

/// The items of the list at a JSON pointer.
pub(crate) fn items<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
}

/// The value of a line `key = value` in a file of credentials.
pub(crate) fn setting<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut pairs = text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split_once('='));
    pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(key)).map(|(_, value)| value.trim())
}

/// Reads a time of RFC 3339.
pub(crate) fn unix_ms(time: &str) -> Option<u64> {
    time.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}

/// The first non-empty line of a file, without byte order mark or surrounding whitespace.
pub(crate) fn token(path: &str) -> Result<Zeroizing<String>, secret_file::Error> {
    let text = secret_file::read(path)?;
    let line = text.lines().map(str::trim).find(|line| !line.is_empty());
    let line =
        line.filter(|line| line.len() <= TOKEN_BYTES_MAX && line.bytes().all(|byte| byte.is_ascii_graphic()));
    line.map(|line| Zeroizing::new(line.to_owned()))
        .ok_or_else(|| secret_file::Error::invalid(path, "the first line must contain only the token"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_never_travels_in_clear_text_through_the_internet() {
        for url in
            ["https://api.example.org/v1", "http://127.0.0.1:8080", "http://[::1]:80/v1", "http://10.0.0.7/"]
        {
            assert!(is_safe(url), "{url}");
        }
        for url in
            ["http://api.example.org", "http://192.0.2.1", "http://127.0.0.1.example.org", "api.example.org"]
        {
            assert!(!is_safe(url), "{url}");
        }
    }

    #[test]
    fn a_token_is_read_whichever_way_its_file_was_saved() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token").display().to_string();
        for text in ["abc_123", "abc_123\n", "\u{feff}abc_123\r\n", "\n  abc_123  \n\n"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(*token(&path).unwrap(), "abc_123", "{text:?}");
        }
        for text in ["", "\n", "my token is s3cret"] {
            std::fs::write(&path, text).unwrap();
            let why = token(&path).unwrap_err().to_string();
            assert!(why.contains("first line") && !why.contains("s3cret"), "{why}");
        }
    }
}

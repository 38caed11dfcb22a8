//! The Hetzner Cloud client shared by DNS and floating IPs: errors and asynchronous actions.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use ureq::http::{Method, StatusCode};

use crate::api::{Answer, Api, Failure};

pub(crate) const URL: &str = "https://api.hetzner.cloud/v1";
/// The delay before the first poll of an action, and between later polls.
const POLL: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// Actions on zones take up to 20 s.
const ACTION_WITHIN: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub(crate) struct Project {
    api: Api,
    token_file: String,
}

impl Project {
    pub(crate) fn open(url: Option<&str>, token_file: &str) -> Result<Self, Failure> {
        Ok(Self { api: Api::open("Hetzner", URL, url, token_file)?, token_file: token_file.into() })
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value, Failure> {
        self.checked(path, self.api.get(path)?)
    }

    /// Starts an action without waiting for it.
    pub(crate) fn post(&self, path: &str, body: Option<&Value>) -> Result<(), Failure> {
        self.checked(path, self.api.send(Method::POST, path, body)?).map(drop)
    }

    /// Starts an action and waits for it, since an accepted action can still fail.
    pub(crate) fn act(&self, method: Method, path: &str, body: Option<&Value>) -> Result<(), Failure> {
        let mut answer = self.checked(path, self.api.send(method, path, body)?)?;
        let ([mut pause, longest], begun) = (POLL, Instant::now());
        loop {
            let action = answer.get("action").cloned().unwrap_or_default();
            let text = |place: &str| action.pointer(place).and_then(Value::as_str).unwrap_or_default();
            match text("/status") {
                "success" => return Ok(()),
                "error" => {
                    return Err(Failure::Transient(format!(
                        "the action failed at Hetzner: {}",
                        text("/error/message")
                    )));
                }
                _ => {}
            }
            let Some(id) = action.get("id").and_then(Value::as_u64) else {
                return Err(Failure::Transient(
                    "Hetzner returned no action ID, so the result is unknown".into(),
                ));
            };
            if begun.elapsed() >= ACTION_WITHIN {
                return Err(Failure::Transient("Hetzner has not completed the action in time".into()));
            }
            thread::sleep(std::mem::replace(&mut pause, longest));
            answer = self.get(&format!("/actions/{id}"))?;
        }
    }

    /// Checks a permission of the token with a request that changes nothing.
    pub(crate) fn may(&self, method: Method, path: &str, body: Option<&Value>) -> Result<(), Failure> {
        self.api.send(method, path, body).map(drop)
    }

    fn checked(&self, path: &str, answer: Answer) -> Result<Value, Failure> {
        let code = answer.body.pointer("/error/code").and_then(Value::as_str);
        match (answer.status, code) {
            (status, _) if status.is_success() => Ok(answer.body),
            (StatusCode::NOT_FOUND, _) => {
                let thing: Vec<&str> =
                    path.split(['/', '?']).filter(|part| !part.is_empty()).take(2).collect();
                Err(Failure::Refused(format!(
                    "{}: does the token in {} belong to the project that has {}?",
                    self.api.describe(&answer),
                    self.token_file,
                    thing.join("/")
                )))
            }
            (_, Some("uniqueness_error")) => Err(Failure::Changed),
            (StatusCode::CONFLICT, _)
            | (_, Some("floating_ip_assigned" | "firewall_already_applied" | "firewall_already_removed")) => {
                Err(Failure::Transient(self.api.describe(&answer)))
            }
            _ => Err(Failure::Refused(self.api.describe(&answer))),
        }
    }
}

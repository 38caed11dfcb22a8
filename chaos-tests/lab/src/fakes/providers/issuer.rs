//! The API tokens of a Cloudflare user, and the access keys of IAM users. This follows the Python SDKs of both.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::ec2::xml;
use super::{Call, Cloudflare, ProviderApi, Reply, Specified, Unspecified};

/// The names of the credentials that are valid. Each has the id `id-NAME`.
#[derive(Clone, Debug, Default)]
pub struct Issuer(pub BTreeSet<String>);

impl ProviderApi for Issuer {
    fn specification() -> Box<dyn Specified> {
        Box::new(Unspecified)
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let (action, user) = (call.asks("Action"), call.asks("UserName"));
        let iam = |content: &str| {
            format!("<{action}Response xmlns=\"https://iam.amazonaws.com/doc/2010-05-08/\">{content}</{action}Response>").into()
        };
        let body = match (call.method.as_str(), call.parts().as_slice(), action) {
            ("GET", ["user", "tokens"], _) => {
                let all: Value =
                    self.0.iter().map(|name| json!({ "id": format!("id-{name}"), "name": name })).collect();
                json!({ "success": true, "result": all })
            }
            ("DELETE", ["user", "tokens", id], _) => {
                self.0.retain(|name| format!("id-{name}") != *id);
                json!({ "success": true, "result": { "id": id } })
            }
            (_, [], "ListAccessKeys") => {
                let status = xml("Status", if self.0.contains(user) { "Active" } else { "Inactive" });
                iam(&xml(
                    "ListAccessKeysResult/AccessKeyMetadata/member",
                    xml("AccessKeyId", format!("id-{user}")) + &status,
                ))
            }
            (_, [], "UpdateAccessKey") if call.asks("Status") == "Inactive" => {
                self.0.retain(|name| format!("id-{name}") != call.asks("AccessKeyId"));
                iam("")
            }
            _ => return Self::error(404, "7003", "no such route"),
        };
        Reply { status: 200, body }
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        Cloudflare::error(status, code, message)
    }
}

//! Revokes the credentials with which an isolated server could still change the domain.
//!
//! | service | what is named `stead-NODE` | the fence's token needs |
//! |---|---|---|
//! | Cloudflare | an API token of the user, which is deleted | API Tokens: Edit |
//! | Route 53 | an IAM user, whose access keys are deactivated | `iam:ListAccessKeys`, `iam:UpdateAccessKey` |

use stead_proto::features::fence::spec::FenceStep;
use stead_proto::id::Name;
use ureq::http::Method;

use super::Advance;
use crate::api::{Api, Failure, items, text};
use crate::aws::{Aws, element, elements};
use crate::dns::CLOUDFLARE_URL;

const IAM_URL: &str = "https://iam.amazonaws.com";
const IAM_VERSION: &str = "2010-05-08";
const PAGES_MAX: usize = 20;
const PER_PAGE: usize = 50;

enum Issuer {
    Cloudflare(Api),
    Iam(Aws),
}

pub(super) fn name_of(node: &Name) -> String {
    format!("stead-{node}")
}

/// How to revoke the credentials of a node, if it has any.
pub(super) fn find(step: &FenceStep, node: &Name) -> Result<Option<Advance<'static>>, Failure> {
    let (url, name) = (step.server.as_deref(), name_of(node));
    let issuer = match step.service.as_str() {
        "cloudflare" => Issuer::Cloudflare(Api::open("Cloudflare", CLOUDFLARE_URL, url, &step.token_file)?),
        "route53" => Issuer::Iam(Aws::open(url.unwrap_or(IAM_URL), "iam", "us-east-1", &step.token_file)?),
        other => {
            return Err(Failure::Refused(format!(
                "this release cannot revoke tokens of {other:?}: upgrade this server"
            )));
        }
    };
    if issuer.valid(&name)?.is_empty() {
        return Ok(None);
    }
    Ok(Some(Box::new(move || {
        let valid = issuer.valid(&name)?;
        valid.iter().try_for_each(|id| issuer.revoke(&name, id))?;
        Ok(valid.is_empty())
    })))
}

impl Issuer {
    /// The ids of the credentials with this name that are not revoked.
    fn valid(&self, name: &str) -> Result<Vec<String>, Failure> {
        match self {
            Self::Cloudflare(api) => cloudflare_tokens(api, name),
            Self::Iam(aws) => {
                let reply = aws.action(IAM_VERSION, "ListAccessKeys", &[("UserName", name)])?;
                if reply.code().as_deref() == Some("NoSuchEntity") {
                    return Ok(Vec::new());
                }
                let keys = elements(&reply.checked()?, "member");
                let active = keys.iter().filter(|key| element(key, "Status").as_deref() == Some("Active"));
                Ok(active.filter_map(|key| element(key, "AccessKeyId")).collect())
            }
        }
    }

    fn revoke(&self, name: &str, id: &str) -> Result<(), Failure> {
        match self {
            Self::Cloudflare(api) => {
                api.checked(api.send(Method::DELETE, &format!("/user/tokens/{id}"), None)?).map(drop)
            }
            Self::Iam(aws) => {
                let change = [("UserName", name), ("AccessKeyId", id), ("Status", "Inactive")];
                aws.action(IAM_VERSION, "UpdateAccessKey", &change)?.checked().map(drop)
            }
        }
    }
}

fn cloudflare_tokens(api: &Api, name: &str) -> Result<Vec<String>, Failure> {
    let mut ids = Vec::new();
    for page in 1..=PAGES_MAX {
        let answer = api.get(&format!("/user/tokens?page={page}&per_page={PER_PAGE}"))?;
        // Cloudflare may report an error with any status.
        if answer.body.get("success").is_none_or(|success| success != true) {
            return Err(Failure::Refused(api.describe(&answer)));
        }
        let named = items(&answer.body, "/result").filter(|token| text(token, "/name") == Some(name));
        ids.extend(named.filter_map(|token| text(token, "/id")).map(String::from));
        if items(&answer.body, "/result").count() < PER_PAGE {
            break;
        }
    }
    Ok(ids)
}

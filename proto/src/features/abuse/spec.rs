//! `[abuse]`.

use crate::features::notify::spec::Channel;
use crate::id::Name;
use crate::service::is_host;
use crate::site::Site;
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// `[abuse]`: who signs abuse reports, and who gets them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbuseSpec {
    /// The operator or his organisation.
    pub name: String,
    /// The mail address for questions.
    pub contact: String,
    /// The only address to which reports are sent, and the recipient of `[notify]` whose mail server sends them.
    pub mail: Option<(String, Name)>,
}

impl AbuseSpec {
    pub(crate) fn check(&self, site: &Site, report_error: &mut impl FnMut(String, String)) {
        // X-ARF allows 200 characters.
        if !(1..=200).contains(&self.name.len()) || self.name.contains(char::is_control) {
            report_error("abuse.name".into(), "write your name or your organisation's, on one line".into());
        }
        let to = self.mail.iter().map(|(to, _)| ("abuse.to", to));
        for (key, _) in
            to.chain([("abuse.contact", &self.contact)]).filter(|(_, address)| !is_mailbox(address))
        {
            report_error(key.into(), "write one mail address, such as \"me@example.org\"".into());
        }
        if let Some((_, via)) = &self.mail
            && !matches!(site.notify.get(via), Some(Channel::Mail { .. }))
        {
            report_error("abuse.via".into(), "write the name of a [notify] section that sends mail".into());
        }
    }
}

fn is_mailbox(text: &str) -> bool {
    text.split_once('@').is_some_and(|(user, domain)| {
        let is_plain = user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte));
        (1..=64).contains(&user.len()) && is_plain && is_host(domain) && domain.contains('.')
    })
}

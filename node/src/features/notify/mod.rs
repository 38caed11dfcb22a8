//! Sends notifications by HTTP and SMTP.
//!
//! **Invariant.** A notification counts as delivered only once the server accepts it (2xx, 250). Logs and
//! errors contain no address or password: their readers must not learn the destination.

pub(crate) mod heartbeat;
pub(crate) mod mail;
mod secret;
mod webhook;

pub use mail::MailError;

use std::time::Duration;

use stead_proto::features::notify::{Channel, Notification, Undelivered};

/// The timeout of the HTTP and SMTP clients. A DNS lookup can exceed it, so [`deliver`] has its own, longer
/// deadline.
const DELIVER_WITHIN: Duration = Duration::from_secs(20);

/// Delivers a notification.
///
/// # Errors
/// The reason for the failure, free of secrets.
pub async fn deliver(notification: Notification) -> Result<(), Undelivered> {
    // Both clients block, and the system resolver has no deadline, so the wait needs its own.
    let delivery = tokio::task::spawn_blocking(move || match &notification.channel {
        Channel::Webhook { url, style } => webhook::post(url, style, &notification),
        Channel::Mail { server, security, login, from, to } => {
            let settings =
                mail::SmtpSettings { server, security: *security, login: login.as_ref(), from, to };
            mail::send(&settings, &notification).map_err(|error| error.to_string().into())
        }
    });
    match tokio::time::timeout(DELIVER_WITHIN + Duration::from_secs(10), delivery).await {
        Ok(Ok(ended)) => ended,
        Ok(Err(_)) => Err("internal error during delivery: see the agent's log".to_string().into()),
        Err(_) => Err("no answer in time".to_string().into()),
    }
}

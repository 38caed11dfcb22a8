//! The files that a site names, and that the operator has to put on the servers: tokens and passwords.

use crate::features::notify::spec::Channel;
use crate::id::Name;
use crate::roster::Role;
use crate::site::Site;
use alloc::collections::BTreeSet;

impl Site {
    /// The paths that the agent of this server reads. No other server should have a secret among them.
    #[must_use]
    pub fn files_needed_on(&self, server: &Name, role: Role) -> BTreeSet<&str> {
        // Any server may become the leader, which sends the notifications.
        let mut files = BTreeSet::from_iter(self.notify.values().filter_map(secret_file));
        if self.tokens.as_ref().map_or(role.serves(), |tokens| tokens.on == *server) {
            files.extend(self.token_files());
        }
        if role.serves() {
            files.extend(self.heartbeats.values().filter_map(|heartbeat| heartbeat.url.file()));
            files.extend(self.certificates.values().filter_map(|spec| spec.ca_root_file.as_deref()));
        }
        for fence in self.fence.iter().filter(|fence| fence.by.contains(server)) {
            files.extend(fence.steps.iter().map(|step| step.token_file.as_str()));
        }
        for rebuild in self.rebuild.iter().filter(|rebuild| rebuild.by == *server) {
            files.extend(rebuild.accounts().map(|account| account.token_file.as_str()));
        }
        for backup in self.backups.values().filter(|backup| backup.servers.contains(server)) {
            files.insert(&backup.password_file);
            files.extend(backup.credentials_file.as_deref());
        }
        for offsite in self.offsite.iter().filter(|offsite| offsite.by == *server) {
            files.insert(&offsite.password_file);
            files.extend(offsite.credentials_file.as_deref());
        }
        files
    }
}

fn secret_file(channel: &Channel) -> Option<&str> {
    match channel {
        Channel::Webhook { url, .. } => url.file(),
        Channel::Mail { login, .. } => login.as_ref()?.1.file(),
    }
}

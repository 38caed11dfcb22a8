"""An aiosmtpd handler: stores mail in a Maildir, and permanently refuses mail to gone@."""
from aiosmtpd.handlers import Mailbox


class Mailboxes(Mailbox):
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("gone@"):
            return "550 5.1.1 no such mailbox"
        envelope.rcpt_tos.append(address)
        return "250 OK"

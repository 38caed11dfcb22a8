"""Reads a mailed abuse report as a provider would, and saves its attachments in the current directory."""
import email
import email.policy
import json
import sys

import xarf

with open(sys.argv[1], "rb") as file:
    mail = email.message_from_binary_file(file, policy=email.policy.default)
assert mail.get_content_type() == "multipart/report", mail.get_content_type()
text, notice, *files = mail.iter_parts()
assert notice.get_payload(0)["Feedback-Type"] == "xarf"
for part in files:
    with open(part.get_filename(), "wb") as file:
        file.write(part.get_content())
with open("xarf.json", encoding="utf-8") as file:
    report = json.load(file)
result = xarf.parse(report)
assert not result.errors, result.errors
assert xarf.parse({**report, "timestamp": None}).errors, "this parser accepts everything"
print(mail["X-RcptTo"], result.report.type, result.report.source_identifier)
print(text.get_content())

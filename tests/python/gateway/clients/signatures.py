"""Prints the headers with which the official SDKs sign requests. Usage: signatures.py REQUESTS, which is a list in JSON."""

import json
import sys
from datetime import UTC, datetime
from urllib.parse import parse_qsl

from slack_sdk.signature import SignatureVerifier
from svix.webhooks import Webhook
from twilio.request_validator import RequestValidator

NOW = datetime.now(UTC)
SECONDS = str(int(NOW.timestamp()))


def headers(scheme, key, url, body):
    if scheme == "slack":
        signature = SignatureVerifier(key).generate_signature(timestamp=SECONDS, body=body)
        return {"X-Slack-Request-Timestamp": SECONDS, "X-Slack-Signature": signature}
    if scheme == "twilio":
        fields = dict(parse_qsl(body, keep_blank_values=True))
        return {"X-Twilio-Signature": RequestValidator(key).compute_signature(url, fields)}
    return {"Svix-Id": "msg_1", "Svix-Timestamp": SECONDS, "Svix-Signature": Webhook(key).sign("msg_1", NOW, body)}


print(json.dumps([headers(*request) for request in json.loads(sys.argv[1])]))

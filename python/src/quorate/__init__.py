"""Agents and operators of a Quorate cluster. README.md of the package shows how they are used.

The logic is written once, and blocks: `_http` makes and repeats calls, `_hub` has what agents and operators both do with
messages, `_local` is the local API, `_worker` the life of an agent, and `_client` the public API. `_aio` runs the same
code on threads for asyncio. `_deploy` transfers bundles. `quorate.testing` is for unit tests, and is not imported here.
"""

from ._aio import AsyncAgent, AsyncClient, AsyncInbox
from ._client import Client, Inbox
from ._errors import (
    DeployFailed,
    Dropped,
    Fenced,
    Forbidden,
    Invalid,
    MailboxFull,
    NoReply,
    NotFound,
    NotListening,
    OutcomeUnknown,
    PreconditionFailed,
    QuorateError,
    QuotaExceeded,
    Reject,
    RolloutFailed,
    TooLarge,
    Unauthenticated,
    Unavailable,
)
from ._http import Response
from ._local import Identity, Versioned
from ._message import Accepted, Message, Outgoing, current_trace, trace
from ._stream import Stream
from ._worker import Agent

__version__ = "0.2.0"

__all__ = [
    "Accepted",
    "Agent",
    "AsyncAgent",
    "AsyncClient",
    "AsyncInbox",
    "Client",
    "DeployFailed",
    "Dropped",
    "Fenced",
    "Forbidden",
    "Identity",
    "Inbox",
    "Invalid",
    "MailboxFull",
    "Message",
    "NoReply",
    "NotFound",
    "NotListening",
    "OutcomeUnknown",
    "Outgoing",
    "PreconditionFailed",
    "QuorateError",
    "QuotaExceeded",
    "Reject",
    "Response",
    "RolloutFailed",
    "Stream",
    "TooLarge",
    "Unauthenticated",
    "Unavailable",
    "Versioned",
    "current_trace",
    "trace",
]

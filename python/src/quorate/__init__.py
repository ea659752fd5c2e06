"""Agents and operators of a Quorate cluster. README.md of the package shows how they are used.

The logic is written once, and blocks: `_http` makes and repeats calls, `_hub` has what agents and operators both do with
messages, `_local` is the local API, `_worker` the life of an agent, and `_client` the public API. `_aio` runs the same
code on threads for asyncio. `_deploy` transfers bundles. `_keyed` has the base class of keys, `_typed` converts their states,
and `_host` runs and commits their handlers. For keys over HTTP, `_output` sends partial output and `_web` serves reads.
`quorate.testing` is for unit tests, and is not imported here.
"""

from ._aio import AsyncAgent, AsyncClient, AsyncInbox
from ._client import Client, Inbox
from ._commit import Committed, StoredState, StoredTimer, Timer
from ._errors import (
    Cancelled,
    DangerousChange,
    DeployFailed,
    Dropped,
    Fenced,
    Forbidden,
    Invalid,
    MailboxFull,
    NoReply,
    NotFound,
    NotHeld,
    NotListening,
    OutcomeUnknown,
    PreconditionFailed,
    QuorateError,
    QuotaExceeded,
    Reject,
    RequestFailed,
    RequestRejected,
    RolloutFailed,
    TooLarge,
    Unauthenticated,
    Unavailable,
)
from ._http import Response
from ._keyed import Entity, Read, on_timer
from ._local import Identity, Versioned
from ._message import Accepted, Firing, Message, Outgoing, current_trace, trace
from ._stream import Stream
from ._worker import Agent

__version__ = "0.5.0"

__all__ = [
    "Accepted",
    "Agent",
    "AsyncAgent",
    "AsyncClient",
    "AsyncInbox",
    "Cancelled",
    "Client",
    "Committed",
    "DangerousChange",
    "DeployFailed",
    "Dropped",
    "Entity",
    "Fenced",
    "Firing",
    "Forbidden",
    "Identity",
    "Inbox",
    "Invalid",
    "MailboxFull",
    "Message",
    "NoReply",
    "NotFound",
    "NotHeld",
    "NotListening",
    "OutcomeUnknown",
    "Outgoing",
    "PreconditionFailed",
    "QuorateError",
    "QuotaExceeded",
    "Read",
    "Reject",
    "RequestFailed",
    "RequestRejected",
    "Response",
    "RolloutFailed",
    "StoredState",
    "StoredTimer",
    "Stream",
    "Timer",
    "TooLarge",
    "Unauthenticated",
    "Unavailable",
    "Versioned",
    "current_trace",
    "on_timer",
    "trace",
]

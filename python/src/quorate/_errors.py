"""Errors, by the stable `code` of the cluster's answers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._message import Accepted


class Reject(Exception):
    """A handler raises this when no attempt will help. The message becomes a dead letter, with these words."""


class Cancelled(BaseException):
    """`Entity.emit` raises this on a thread after the request was cancelled. `except Exception` does not catch it."""


class QuorateError(Exception):
    """What the cluster has refused, or could not be asked. Nothing was changed, unless it is an `OutcomeUnknown`."""

    accepted: Sequence[Accepted] = ()
    """Of a batch: its first messages, which were accepted before this error."""

    def __init__(self, code: str, detail: str, problem: Mapping[str, Any] | None = None) -> None:
        super().__init__(code, detail)
        self.code, self.detail, self.problem = code, detail, problem or {}

    def __str__(self) -> str:
        return f"{self.detail} ({self.code})"


class Invalid(QuorateError):
    """The call is outside a rule, and will never be accepted."""


class TooLarge(Invalid):
    """The payload is over its bound."""


class Unauthenticated(QuorateError):
    """The token is not known, or has expired."""


class Forbidden(QuorateError):
    """The agent's `allow` or the token's role does not reach this far."""


class NotFound(QuorateError):
    """There is no such thing."""


class Fenced(QuorateError):
    """This process is not the replica, yet or any more."""


class NotListening(QuorateError):
    """The receiver is stopped, or does not run."""


class QuotaExceeded(QuorateError):
    """The cluster holds as much as it may."""


class MailboxFull(QuotaExceeded):
    """The mailbox holds as much as it may."""


class PreconditionFailed(QuorateError):
    """The object is not at the expected version."""


class DangerousChange(QuorateError):
    """The change would widen access or lose data. `problem["dangers"]` has the reasons, each with its value for `allow`."""


class NotHeld(QuorateError):
    """A commit names a message that this process no longer holds. It was settled, or will be delivered again."""


class Unavailable(QuorateError):
    """Nobody could do it in time, and nothing was done."""


class OutcomeUnknown(QuorateError):
    """It may have been done. A message is safe to send again with the same `id`."""


class NoReply(OutcomeUnknown):
    """Nobody has replied in time. The request may have been handled all the same."""


class RequestFailed(NoReply):
    """The request has become a dead letter, so no reply will come. `detail` has the reason."""


class RequestRejected(RequestFailed):
    """The receiver has rejected the request, for example by raising `Reject`."""


class Dropped(QuorateError):
    """A watch was too slow, and has missed messages. It goes on when it is read again."""


class RolloutFailed(QuorateError):
    """A spec was accepted, and its replicas did not come to run."""


class DeployFailed(OutcomeUnknown):
    """`quorate deploy` exited with an error. It may have changed the cluster before it failed."""

    def __init__(self, path: str, exit_code: int, output: str) -> None:
        super().__init__("deploy_failed", f"`quorate deploy {path}` exited with code {exit_code}:\n{output}")
        self.args = (path, exit_code, output)
        self.exit_code = exit_code
        """As listed by `quorate help`; negative if a signal ended the program."""
        self.output = output
        """The last 64 KiB of the program's standard error, which include the output of an agent that failed."""


_BY_CODE: dict[str, type[QuorateError]] = {
    "dangerous_change": DangerousChange,
    "fenced": Fenced,
    "mailbox_full": MailboxFull,
    "no_quorum": Unavailable,
    "no_reply": NoReply,
    "not_held": NotHeld,
    "not_listening": NotListening,
    "outcome_unknown": OutcomeUnknown,
    "quota_exceeded": QuotaExceeded,
    "request_failed": RequestFailed,
    "request_rejected": RequestRejected,
    "target_unreachable": NotListening,
    # The refusal within a batch has a code and no status.
    "forbidden": Forbidden,
    "invalid_request": Invalid,
    "not_found": NotFound,
    "too_large": TooLarge,
}

_BY_STATUS: dict[int, type[QuorateError]] = {
    400: Invalid,
    401: Unauthenticated,
    404: NotFound,
    412: PreconditionFailed,
    413: TooLarge,
    415: Invalid,
    422: Invalid,
    429: Unavailable,
    500: OutcomeUnknown,
    503: Unavailable,
    504: OutcomeUnknown,
}


def error_of(problem: Mapping[str, Any]) -> QuorateError:
    """The error for a problem. A code without a class of its own goes by its status."""
    kind = _BY_CODE.get(problem["code"]) or _BY_STATUS.get(problem.get("status", 0), QuorateError)
    return kind(problem["code"], problem["detail"], problem)


def passes(error: QuorateError) -> bool:
    """Whether the same call may work in a moment."""
    return isinstance(error, (Unavailable, OutcomeUnknown)) and not isinstance(error, NoReply)

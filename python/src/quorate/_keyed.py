"""`Entity`, the base class for the code of one key. It buffers the effects of a handler, and `_host` commits them."""

from __future__ import annotations

import copy
import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, is_dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, ClassVar, Generic, TypeVar, cast, get_args, get_origin, is_typeddict

from ._commit import Schedule, Timer
from ._errors import Reject
from ._http import encode
from ._message import Message, Options, Outgoing
from ._output import Output
from ._typed import dump, load, save

if TYPE_CHECKING:
    from typing_extensions import Unpack

S = TypeVar("S")
M = TypeVar("M", bound=Callable[[Any, Message], object])

TIMER_NAMES = "_quorate_timer_names"


def on_timer(name: str) -> Callable[[M], M]:
    """Decorates the method of an `Entity` that handles a timer. A final `*` matches any rest, and the longest match wins."""
    if not isinstance(name, str):
        raise TypeError('`on_timer` takes the name of a timer: write `@on_timer("name")`, or `@on_timer("*")` for all')

    def mark(method: M) -> M:
        setattr(method, TIMER_NAMES, (*getattr(method, TIMER_NAMES, ()), name))
        return method

    return mark


@dataclass(frozen=True)
class Read:
    """An HTTP `GET` of a key."""

    query: Mapping[str, str]
    """The parameters of the URL. A repeated one has its last value."""
    headers: Mapping[str, str]
    """The request's headers, with names in lower case. `quorate-caller` names the caller's token or JWT subject."""


class Effects:
    """The messages and timer changes of one run of a handler."""

    def __init__(self, output: Output | None) -> None:
        self.output = output
        """`None` in a read, which can have no effects."""
        self.send: list[Outgoing] = []
        self.set_timers: dict[str, Timer] = {}
        self.cancel_timers: set[str] = set()
        self.delete = False
        self.is_closed = False


class Entity(Generic[S]):
    """The code of one key, whose state has the type `S`. Register a subclass with `@agent.keyed()` or `@agent.replica`.

    Each message gets a new instance, so only `state` lasts. When the handler returns, the state, the reply, the messages and
    the timers are committed together with the acknowledgement. If it raises, none of them takes effect.
    """

    key: str
    """The key that the message was sent to. It is empty in the class of a replica."""
    state: S
    """The key's state. Change it in place, or assign a new one."""

    handler_timeout: ClassVar[float | None] = None
    """The seconds after which a handler's attempt fails. A coroutine is cancelled; a thread runs on, but commits nothing."""

    _state_type: ClassVar[Any] = dict[str, Any]
    _timer_methods: ClassVar[dict[str, str]] = {}
    _effects: Effects
    _clock: Callable[[], datetime]

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        for base in vars(cls).get("__orig_bases__", ()):
            origin = get_origin(base)
            if origin is Entity or isinstance(getattr(origin, "_state_type", None), TypeVar):
                cls._state_type = get_args(base)[0]
        members = [member for base in reversed(cls.__mro__) for member in vars(base).items() if inspect.isfunction(member[1])]
        cls._timer_methods = {timer: name for name, method in members for timer in getattr(method, TIMER_NAMES, ())}

    def on_message(self, message: Message) -> object:
        """Handles a message that no other method takes. For a request, the return value is the reply."""
        what = f"the timer `{message.timer.name}`" if message.timer else f"a {message.kind}"
        raise Reject(f"{type(self).__name__} has no handler for {what}")

    def on_request(self, message: Message) -> object:
        """Handles a request, and returns the reply."""
        return self.on_message(message)

    def on_read(self, request: Read) -> object:
        """Answers an HTTP `GET` from the last committed state, even while another handler runs. It commits nothing."""
        raise NotImplementedError

    def emit(self, chunk: object) -> None:
        """Streams partial output, such as a `str` or other JSON, to the request's HTTP caller, if there is one. Never blocks.

        After the caller has cancelled the request, this raises `Cancelled` on a thread. A coroutine is cancelled instead.
        """
        output = self._effects.output
        if not output or not output.is_cancelled:
            self._pending()
        if output:
            output.emit(chunk)

    def send(self, to: str, payload: object = None, **options: Unpack[Options]) -> None:
        """Sends a durable message with the commit. The payload is a `str`, `bytes`, JSON, a dataclass or a Pydantic model."""
        self._pending().send.append(Outgoing(to, dump(payload), **options))

    def set_timer(self, name: str, payload: object = None, **schedule: Unpack[Schedule]) -> None:
        """Sets or replaces a timer with the commit. Setting an identical `every` or `cron` timer keeps its schedule."""
        if self._pending().delete:
            raise RuntimeError("cannot set a timer after `delete`: reset `state` instead of deleting it")
        self._effects.set_timers[name] = Timer(name, dump(payload), **schedule)

    def cancel_timer(self, name: str) -> None:
        """Cancels a timer with the commit, including its firings that still wait. The timer need not exist."""
        self._pending().set_timers.pop(name, None)
        self._effects.cancel_timers.add(name)

    def delete(self) -> None:
        """Deletes the state and all timers with the commit. Messages are still sent, and the key's next message starts anew."""
        self._pending().delete = True
        self._effects.set_timers.clear()

    def now(self) -> datetime:
        """The current time in UTC. Under `quorate.testing` it is the simulated time."""
        return self._clock()

    def initial_state(self) -> S:
        """The state of a new key. Override it unless the state is a dict, or a dataclass whose fields all have defaults."""
        return self.decode_state({})

    def migrate_state(self, stored: Any) -> Any:
        """Converts the JSON of an older state to the current form. It gets every stored state, including current ones."""
        return stored

    def decode_state(self, stored: Any) -> S:
        """Builds the state from its JSON. Override it for a type that is not supported."""
        return cast(S, load(self._state_type, stored))

    def encode_state(self, state: S) -> Any:
        """Converts the state to JSON."""
        return save(self._state_type, state) if type(self).decode_state is Entity.decode_state else dump(state)

    def _pending(self) -> Effects:
        if not self._effects.output:
            raise RuntimeError("`on_read` is read-only: send, emit, delete and change timers in `on_request`")
        if self._effects.is_closed:
            raise RuntimeError("the handler has already returned, so this cannot be committed: await your tasks in the handler")
        return self._effects

    def _handler(self, message: Message) -> Callable[[Message], object]:
        if message.timer:
            name = message.timer.name
            prefixes = [one for one in self._timer_methods if one.endswith("*") and name.startswith(one[:-1])]
            if method := self._timer_methods.get(name) or self._timer_methods.get(max(prefixes, key=len, default="")):
                return cast(Callable[[Message], object], getattr(self, method))
        return self.on_request if message.kind == "request" else self.on_message

    def _migrated(self, stored: Any) -> Any:
        return self.migrate_state(copy.deepcopy(stored))

    def _changed_state(self, stored: Any) -> tuple[bool, Any]:
        """Returns whether the state differs from the stored one, and its JSON."""
        state = self.encode_state(self.state)
        if is_dataclass(self._state_type) and isinstance(stored, dict) and type(self).decode_state is Entity.decode_state:
            # During an update or after a rollback, these may be the fields of a newer version of the class.
            state = {**self._migrated(stored), **state}
        if encode(state) == encode(stored):
            return False, state
        # A state that cannot be loaded would fail each later message of the key.
        self.decode_state(self._migrated(state))
        return True, state


def check_class(kind: type[Entity[Any]]) -> None:
    """Fails at startup for mistakes that would fail each message."""
    if not (isinstance(kind, type) and issubclass(kind, Entity)):
        raise TypeError(f"{kind} must be a subclass of `quorate.Entity`")
    try:
        inspect.signature(kind).bind()
    except TypeError:
        raise TypeError(f"{kind.__name__}() must take no arguments, because each message creates an instance") from None
    if kind.initial_state is Entity.initial_state and kind.decode_state is Entity.decode_state:
        try:
            load(kind._state_type, {})
            if is_typeddict(kind._state_type) and kind._state_type.__required_keys__:
                raise TypeError(f"{kind._state_type.__name__} has required keys")
        except TypeError as error:
            raise TypeError(f"{kind.__name__} has no state for a new key ({error}); define `initial_state`") from None

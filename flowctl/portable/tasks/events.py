"""An event of an application: programs send it, and a step of a composition waits for it."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import cached_property
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar, overload

from flowctl.portable.converters.conversion import ANY, converter, union_of
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.unset_marks import unmarked
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.compositions import Composition
from flowctl.portable.tasks.step_options import to_time
from flowctl.portable.tasks.steps import Step

if TYPE_CHECKING:
    from uuid import UUID

    from flowctl.portable.tasks.handles import Handle

T = TypeVar("T")
PROCESSOR = "events"
WAIT_PREFIX = "wait_for_"
"""As in `flowctl.model.calls.awaited_events`, which executors cannot import."""
_LONGEST_NAME = 1000


class _Waits(NamedTuple):
    """The socket at which steps wait, as the target of a `Step`."""

    app: Any
    name: str
    socket: str


class Event(Generic[T]):
    """A value of the type `T` that one waiting step receives; `App.event` declares it."""

    def __init__(self, app: Any, name: str, annotation: Any) -> None:
        self.app = app
        self.name = name
        self.socket = f"{PROCESSOR}.{name}"
        """Its name in commands, such as `events.paid`."""
        self.waits = _Waits(app, WAIT_PREFIX + name, f"{PROCESSOR}.{WAIT_PREFIX}{name}")
        self.signature = SimpleNamespace(result=converter(str), yields=ANY)
        """What dispatchers read of a task: the converters for the handle of a send."""
        self._annotation = annotation

    def __repr__(self) -> str:
        return f"Event({self.app.name + '/' + self.socket!r})"

    @cached_property
    def converter(self) -> Converter:
        """The converter of its values; raises `Mismatch`."""
        return converter(self._annotation)

    @overload
    def wait(self, name: str | int | UUID, /, *, timeout: None = None) -> Composition[T]: ...
    @overload
    def wait(
        self, name: str | int | UUID, /, *, timeout: float | str | timedelta | datetime
    ) -> Composition[T | None]: ...
    def wait(self, name: Any, /, *, timeout: Any = None) -> Composition[Any]:
        """Return a step whose result is the next event with this name, or None after `timeout`.

        `timeout` is a duration that counts from the start of the step, or a `datetime`.
        """
        written = name if isinstance(name, (str, int)) else unmarked(ANY.dump(name))
        if isinstance(written, bool) or not isinstance(written, (str, int)) or written == "":
            raise TypeError(f"{self.name}.wait(): expected a text or whole number, got {name!r}")
        if len(str(written)) > _LONGEST_NAME:
            raise ValueError(f"{self.name}.wait(): a name has at most {_LONGEST_NAME:,} characters")
        wait: dict[str, object] = {"name": unmarked(ANY.dump(written))}
        result = self.converter
        if timeout is not None:
            end = to_time(timeout, "timeout")
            wait["timeout"] = end.isoformat() if isinstance(end, datetime) else end
            result = union_of([result, converter(type(None))])
        return Composition(Step(self.waits, wait, "application/json"), result, self.app)

    def send(self, value: T, /, *, key: str | None = None) -> Handle[str]:
        """Send an event without waiting. It is durable when this returns.

        Each send is an event, also with an equal value; sends with the same `key` are one event.
        The result of the handle is the ID of the run that has received the event. If no step
        receives the event while it is kept, the result raises `CallFailed` with the kind
        `undelivered`.
        """
        return sending.dispatcher().send(self._request(value, key))  # type: ignore[no-any-return]

    async def asend(self, value: T, /, *, key: str | None = None) -> Handle[str]:
        """Do the same as `send`, without blocking the event loop."""
        return await sending.dispatcher().asend(self._request(value, key))  # type: ignore[no-any-return]

    def handle(self, call_id: str) -> Handle[str]:
        """Return the handle of an event that any process may have sent."""
        return sending.dispatcher().handle(self, call_id)  # type: ignore[no-any-return]

    def _request(self, value: T, key: object) -> sending.Request:
        try:
            fields = self.converter.dump(value)
        except Mismatch as error:
            raise TypeError(f"{self.name}.send(): {error}") from None
        if not isinstance(fields, dict):
            raise TypeError(f"{self.name}.send(): an event is a value with fields, got {value!r}")
        if key is None:
            return sending.Request(self, fields)

        if not (isinstance(key, str) and key):
            raise TypeError(f"the key must be text and not empty, got {key!r}")
        if problem := sending.describe_invalid_key(key):
            raise ValueError(problem)
        return sending.Request(self, fields, key)

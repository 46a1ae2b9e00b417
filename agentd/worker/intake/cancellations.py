"""Calls, runs and canvases that were cancelled; their deliveries are dropped.

`ids` has the IDs of runs, `steps_of(ID)` for canvases, and `alone(ID)` for single calls. With
`spared(ID)`, as after Celery's `revoke`, an attempt that has started may finish, unless
`not_spared(ID)` overrules that.

`position_to_confirm` returns the number of a cancellation once the worker has released all calls
that were cancelled up to that number (`cancellation_watch.py`).
"""

from collections.abc import Container, Iterable, Mapping

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.intake.tag_rules import TagRules
from flowctl.model.calls.cancellation_keys import scope_keys
from flowctl.model.calls.messages import Failure, Message
from flowctl.model.ids import CallId, alone, not_spared, spared

CANCELLED = Failure(type="cancelled", message="cancelled by a user")
Held = Mapping[tuple[CallId, int], ActiveCall]
"""The calls that this worker holds, by ID and attempt."""


class Cancellations:
    """The ids of cancelled calls, runs and canvases; usually empty."""

    def __init__(self) -> None:
        self.ids: set[str] = set()
        self.rules = TagRules()
        self._held: Held = {}
        self._left: Held = {}
        """The cancelled calls that delay the confirmation."""
        self.unconfirmed = 0
        """The position in the order of cancellations that is not confirmed yet; 0 for none."""

    def take(self, ids: Iterable[str]) -> None:
        """Add ids."""
        keys = list(ids)
        self.ids.update(keys)
        self.rules.take(keys)

    def covers(self, message: Message) -> bool:
        """Return whether a message is, or belongs to, one of them."""
        if alone(message.id) in self.ids and not self._may_finish(message):
            return True
        if self.rules.matched and (message.id, message.sent_at) in self.rules.matched:
            return True
        return not self.ids.isdisjoint(scope_keys(message))

    def _may_finish(self, message: Message) -> bool:
        call = self._held.get((message.id, message.attempt))
        is_spared = spared(message.id) in self.ids and not_spared(message.id) not in self.ids
        return is_spared and call is not None and bool(call.started)

    def start(self, ids: Iterable[str], position: int, held: Held, *, is_all: bool = False) -> None:
        """Add ids, and wait until the worker has released the cancelled calls that it holds now.

        If these are all ids, forget the others.
        """
        if is_all:
            self.ids.clear()
            self.rules.clear()
        self.take(ids)
        self.rules.match(held.values())
        self._held = held
        self._left = {key: call for key, call in held.items() if self.covers(call.message)}
        self.unconfirmed = position

    def position_to_confirm(self, held: Held, ending: Container[int] = ()) -> int:
        """Return the position to confirm once the worker has released all of these calls, else 0.

        `ending` has the identities of calls that end with their batch, and cannot start again.
        """
        self._left = {
            key: call
            for key, call in self._left.items()
            if held.get(key) is call
            and not (_may_outlast(call, ending) or self._may_finish(call.message))
        }
        if self._left:
            return 0
        position = self.unconfirmed
        self.unconfirmed = 0
        return position


def _may_outlast(call: ActiveCall, ending: Container[int]) -> bool:
    """Return whether a call may end after the confirmation, with its batch.

    The scheduler would end a step that is not recorded as running, and so start its handler.
    """
    return id(call) in ending and (call.is_recorded or not call.message.canvas)

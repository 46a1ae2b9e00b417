"""Keeps from workers of 0.5.0 what they would misread, for as long as one of them runs.

Values are written in their older form (`flowctl.portable.formats.older_readers`). Changes of networks have no such
form, and are refused.
"""

from __future__ import annotations

from contextlib import suppress
from weakref import WeakKeyDictionary

from flowctl.clock import within
from flowctl.errors import Refused, StateUnavailable
from flowctl.services.control import Control

OTHER_KEYS = "run calls with the same key again under a new name"
_FRESH = 2.0
"""Seconds for which a sender uses an answer, and that it waits for one."""
_answers: WeakKeyDictionary[object, tuple[float, bool]] = WeakKeyDictionary()
"""By store: until when the last answer is used, and that answer."""


def exist(control: Control) -> bool:
    """Return whether such a worker runs or can start; without the database, the last answer."""
    store = control.store
    until, answer = _answers.get(store, (0.0, store.is_older))
    if control.clock.monotonic() >= until:
        with suppress(StateUnavailable), within(_FRESH):
            answer = store.upgrades.has_older_processes()
        _answers[store] = control.clock.monotonic() + _FRESH, answer
    return answer


def refuse(control: Control, reason: str) -> None:
    """Raise `Refused` while such a worker runs or can start; `reason` says what it would do."""
    if control.store.upgrades.has_older_processes():
        raise Refused(
            f"nothing was changed, because daemons or workers of 0.5.0 remain, which would {reason}",
            remedy="complete the upgrade of the daemons that `flowctl doctor` names; remove agents that are gone with `flowctl agent rm`",
        )

"""IDs: random for new objects, derived where repeats must be recognised.

The first digits of an ID are its time of creation; outputs inherit those of their call. Rows that
are written together are therefore close to each other in the indexes of the database. With random
digits each call would change a separate page of each index, and a large database would write six
times as much.

`alone` and the functions after it make the keys under which `state/calls/cancels.py` records
cancellations. The key of a cancelled run is its ID.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import NewType

from flowctl.base import clock
from flowctl.portable.tasks.derived_ids import ERA, keyed_id, random_digits
from flowctl.portable.tasks.derived_ids import derived_id as derived_id
from flowctl.portable.tasks.derived_ids import descendant_id as descendant_id
from flowctl.portable.tasks.derived_ids import is_id as is_id

CallId = NewType("CallId", str)
"""One execution of a socket; `message_id` on the wire, primary key of the call's record."""
RunId = NewType("RunId", str)
"""All calls that descend from one send; `correlation_id` on the wire."""


def new_id() -> str:
    """Return a new ID: 32 lower-case hexadecimal digits, random except for the first five."""
    return f"{clock.era() % 16**ERA:0{ERA}x}{random_digits()[ERA:]}"


def suggest_id(unknown: str) -> str:
    """Return the ID that differs from a text only in hyphens and case; empty if there is none.

    Celery prints the ID of a call as a UUID.

    >>> suggest_id("D9078DA5-9915-40a0-bfa1-392c7bde42ed"), suggest_id("d9078da5-9915")
    ('d9078da5991540a0bfa1392c7bde42ed', '')
    """
    digits = unknown.replace("-", "").lower()
    return digits if digits != unknown and is_id(digits) else ""


def was_made_before(id_: str, moment: datetime, seconds: float) -> bool:
    """Return whether `new_id` made an ID in so many seconds before a moment.

    Its time repeats after 19 hours. For an ID without a time, it is true with the chance `seconds`
    in 19 hours.
    """
    if not is_id(id_):
        return False
    # The unit is that of `clock.era`.
    end, start = (int((moment.timestamp() - ago) * 1e9) >> 26 for ago in (0.0, seconds))
    return 0 < (end - int(id_[:ERA], 16)) % (1 << 4 * ERA) <= end - start


def alone(call_id: str) -> str:
    """Return a key for a single call among IDs of runs; a run has the ID of its first call.

    >>> alone("a1")
    'call/a1'
    """
    return f"call/{call_id}"


def steps_of(canvas: str, part: str = "") -> str:
    """Return a key for the steps of a canvas, or for those of its part with this `path_text`.

    >>> steps_of("c1"), steps_of("c1", "0.3")
    ('steps/c1', 'part/0.3/c1')
    """
    return f"part/{part}/{canvas}" if part else f"steps/{canvas}"


def canvas_of_key(key: str) -> str:
    """Return the canvas in a key of `steps_of`; empty for other keys.

    >>> canvas_of_key("steps/c1"), canvas_of_key("part/0.3/c1"), canvas_of_key("call/c1")
    ('c1', 'c1', '')
    """
    kind, _, name = key.partition("/")
    if kind == "part":
        return name.partition("/")[2]
    return name if kind == "steps" else ""


def with_dropped_steps(call_id: str) -> str:
    """Return a key that cancels nothing; it notes that steps which follow from a call have keys."""
    return f"closed/{call_id}"


def with_returning_steps(run_id: str) -> str:
    """Return a key that cancels nothing; it notes that omitted steps of a run may still arrive."""
    return f"returning/{run_id}"


def is_mark(key: str) -> bool:
    """Return whether a key is one of the two above.

    >>> is_mark(with_dropped_steps("a1")), is_mark(alone("a1"))
    (True, False)
    """
    return key.startswith((with_dropped_steps(""), with_returning_steps("")))


def spared(call_id: str) -> str:
    """Return a key for a cancelled call whose running attempt may finish.

    That is so after Celery's `revoke`.
    """
    return f"spared/{call_id}"


def not_spared(call_id: str) -> str:
    """Return a key that overrules `spared`; accounts cannot delete keys."""
    return f"not-spared/{call_id}"


def in_network(network: str, key: str) -> str:
    """Return a key for a cancelled call or run that applies only to the messages of one network.

    >>> in_network("shop", alone("a1"))
    'shop:call/a1'
    """
    return f"{network}:{key}"


def child_call_id(parent: CallId, plug: str, index: int) -> CallId:
    """Return the ID of output number `index` that `parent` sends over `plug`."""
    return CallId(descendant_id(parent, "child", parent, plug, str(index)))


def fire_call_id(socket: str, due: str) -> CallId:
    """Return the ID of the scheduled call of `socket` at the time `due` (ISO)."""
    return CallId(derived_id("fire", socket, due))


def keyed_call_id(socket: str, key: str) -> CallId:
    """Return the ID of a send with an idempotency key."""
    return CallId(keyed_id(socket, key))


def call_ids(scope: str, key: str, positions: Iterable[int]) -> list[CallId]:
    """Return the IDs of the calls at these positions of a send; random ones without a key.

    `scope` is the namespace of the key: a queue, or the address of a function with several sockets.
    """
    if not key:  # sorted, so that a commit of successive calls changes few pages of each index
        return sorted([CallId(new_id()) for _ in positions])
    return [keyed_call_id(scope, f"{key}#{index}" if index else key) for index in positions]

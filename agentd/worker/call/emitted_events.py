"""Events that a call emits on `log` and `data`; written with its outcome, or earlier if long."""

from datetime import datetime

import msgspec

from flowctl.base import decoding
from flowctl.model.calls.call_events import DATA, MOST_DATA
from flowctl.model.calls.calls import Event
from flowctl.model.calls.messages import Message
from flowctl.model.ids import CallId

MAX_EVENTS = 1000
"""Values of one call that are held at once; further ones are only counted.

The newest value on `data` is kept in addition, because it is the progress of the call.
"""
MAX_DEPTH = 200
"""Maximum nesting of lists and objects; a thousand levels would crash or stall event readers."""


class EmittedEvents(msgspec.Struct):
    """Emitted events that were not written yet."""

    _held: list[Event] = []
    _dropped: int = 0
    _progress: Event | None = None

    def take(self, event: Event) -> None:
        """Add an event if there is room."""
        if len(self._held) < MAX_EVENTS:
            self._held.append(event)
        elif event.action == DATA:
            self._dropped += self._progress is not None
            self._progress = event
        else:
            self._dropped += 1

    def give(self) -> list[Event]:
        """Remove and return the events; the last one counts those dropped."""
        held = [*self._held, self._progress] if self._progress else self._held
        self._held = []
        self._progress = None
        if self._dropped:
            last = held[-1]
            note = f'{last.note[:-1]},"dropped":{self._dropped}}}'
            held[-1] = msgspec.structs.replace(last, note=note)
            self._dropped = 0
        return held


def emission(
    message: Message, place: tuple[str, str], channel: str, body: bytes, at: datetime
) -> Event:
    """Return the event of one value; `place` is network and socket.

    A value that is too large or too deep is replaced by its size or depth.
    """
    data = body
    if len(body) > MOST_DATA:
        data = msgspec.json.encode({"too_large": len(body)})
    elif (depth := decoding.depth(body, above=MAX_DEPTH)) > MAX_DEPTH:
        data = msgspec.json.encode({"too_deep": depth})

    head = msgspec.json.encode({"socket": place[1], "attempt": message.attempt})
    note = head[:-1] + b',"data":' + data + b"}"
    return Event(
        id=0,
        at=at,
        kind="call",
        object=CallId(message.id),
        action=channel,
        note=note.decode("utf-8", "replace"),
        network=place[0],
        run_id=message.run_id,
    )

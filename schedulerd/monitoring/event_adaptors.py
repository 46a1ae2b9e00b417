"""Adaptors deliver all events to external programs, at least once and in order.

Each has a cursor in the state database and a separate thread, so a failing or hanging adaptor
affects neither the scheduler nor other adaptors. If an adaptor is too slow, old events are dropped
and counted.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Sequence
from functools import partial
from importlib.metadata import entry_points
from typing import Any
from urllib.parse import urldefrag, urlsplit

from flowctl.config.settings import redact
from flowctl.errors import Conflict, FlowError, Misconfigured
from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.calls import Event
from flowctl.model.ids import derived_id
from flowctl.services.control import Control
from flowctl.services.monitoring import stream
from flowctl.services.monitoring.stream import EventFilter
from flowctl.system.backoff import Backoff
from schedulerd.monitoring import event_sinks, otlp

log = logging.getLogger(__name__)

GROUP = "flowctl.adaptors"
"""Entry point group of adaptors: a function that takes a URL and returns one that delivers documents."""
BUILT_IN = {"file": event_sinks.to_file, "otlp": otlp.export, "webhook": event_sinks.to_webhook}
BATCH = 100
"""Events read at once; one event covers all calls of a commit."""
MAX_BACKLOG = 100_000
"""Maximum events that wait for an adaptor; older ones are dropped."""
_MAX_RETRY_DELAY = 300.0
"""Maximum seconds between attempts of a failing adaptor."""

Deliver = Callable[[Sequence[dict[str, Any]]], None]


class Adaptor:
    """One adaptor, in one term."""

    def __init__(self, control: Control, url: str, term: int) -> None:
        bare, channels = urldefrag(url)
        self._control = control
        self._term = term
        self._url, self.place = bare, redact_url(bare)
        self._name = derived_id("adaptor", url)
        self._filter = EventFilter(channels=tuple(filter(None, channels.split(","))))
        self._deliver: Deliver | None = None
        self._thread: threading.Thread | None = None
        self._failures = 0
        self._next = float("-inf")
        self._since = 0.0
        self.error = ""

    def turn(self) -> None:
        """Deliver pending events in a separate thread, unless it is still running."""
        busy = self._thread is not None and self._thread.is_alive()
        if not busy and self._control.clock.monotonic() >= self._next:
            self._thread = threading.Thread(target=self._try, name="adaptor", daemon=True)
            self._thread.start()

    def _try(self) -> None:
        try:
            self._work()
        except Conflict as error:  # another scheduler leads and continues from the cursor
            log.info("%s: %s", self.place, error)
        except Exception as error:  # noqa: BLE001 - third-party code
            self._put_off(error)
        else:
            self._failures, self.error = 0, ""

    def _put_off(self, error: Exception) -> None:
        now = self._control.clock.monotonic()
        if not self.error:
            self._since = now
        self._failures += 1
        pause = Backoff(2.0, _MAX_RETRY_DELAY).delay(self._failures)
        self._next = now + pause
        reason = (
            error.message if isinstance(error, FlowError) else f"{type(error).__name__}: {error}"
        )
        self.error = reason
        log.warning("%s: %s; retry in %.0f s", self.place, reason, pause)

    def status(self) -> tuple[str, float, str]:
        """Return its URL, for how many seconds it has accepted nothing, and why."""
        why = self.error
        return self.place, self._control.clock.monotonic() - self._since if why else 0.0, why

    def _work(self) -> None:
        if self._deliver is None:
            self._deliver = adaptor_for(self._url)
        mark = self._begin()
        while True:
            found, after = stream.read(self._control, mark, self._filter, limit=BATCH)
            if after == mark:
                return
            if found:
                self._deliver([document for _, document in found])
            self._advance(after)
            mark = after

    def _begin(self) -> Mark:
        """Return the cursor to continue from: the stored one or now, but not too far behind."""
        events = self._control.store.events
        newest, mark = events.mark(), events.cursor(self._name)
        if mark is None:
            self._advance(newest)
            return newest
        if (behind := newest.id - mark.id) > MAX_BACKLOG:
            self._record_dropped(behind)
            self._advance(newest)
            return newest
        return mark

    def _advance(self, mark: Mark) -> None:
        self._control.store.events.advance(self._name, mark, term=self._term)

    def _record_dropped(self, count: int) -> None:
        now, place = self._control.clock.now(), self.place
        note = f"{count} events were dropped: the adaptor was too slow or unavailable for too long"
        log.warning("%s: %s", place, note)
        event = Event(id=0, at=now, kind="adaptor", object=place, action="dropped", note=note)
        self._control.store.events.add([event])


class Adaptors:
    """All adaptors of the settings, in one term."""

    def __init__(self, control: Control, term: int) -> None:
        self._all = [Adaptor(control, url, term) for url in control.settings.adaptors]

    def run(self) -> int:
        """Deliver to all adaptors; return their number.

        Raises:
            Misconfigured: some do not work; the message names them with the reason.
        """
        for adaptor in self._all:
            adaptor.turn()
        if troubles := [
            f"{adaptor.place}: {adaptor.error}" for adaptor in self._all if adaptor.error
        ]:
            raise Misconfigured("; ".join(troubles))
        return len(self._all)

    def statuses(self) -> list[tuple[str, float, str]]:
        """Return for each adaptor its URL, for how many seconds it has accepted nothing, and why."""
        return sorted(adaptor.status() for adaptor in self._all)


def redact_url(url: str) -> str:
    """Return a URL for messages: the path of a webhook is often a secret.

    >>> redact_url("webhook+https://me:secret@example.org/services/secret"), redact_url("file:///events")
    ('webhook+https://example.org/***', 'file:///events')
    """
    parts = urlsplit(url)
    if not parts.netloc:
        return redact(url)
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}/***"


def adaptor_for(url: str) -> Deliver:
    """Return the delivery function of a URL; `NAME:...` or `NAME+...` names the adaptor.

    Raises:
        Misconfigured: there is no adaptor of this name.
    """
    name = url.partition(":")[0].partition("+")[0]
    if name in BUILT_IN:
        return partial(BUILT_IN[name], url)
    for point in entry_points(group=GROUP, name=name):
        found: Deliver = point.load()(url)
        return found
    known = ", ".join(sorted({*BUILT_IN, *(point.name for point in entry_points(group=GROUP))}))
    raise Misconfigured(f'there is no adaptor "{name}"', remedy=f"one of {known}")

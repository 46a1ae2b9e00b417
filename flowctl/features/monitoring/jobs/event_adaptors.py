"""Adaptors deliver all events to external programs, at least once and in order.

Each has a cursor in the state database and a separate thread, so a failing or hanging adaptor
affects neither the scheduler nor other adaptors. If an adaptor is too slow, old events are dropped
and counted. Adaptors for alerts follow only the changes of alerts, and drop none.

The names after the `#` of an ordinary adaptor's URL select its events. An `AlertAdaptor` sends to
one alert channel, such as a mail server. Writes with the `term` of a former leader raise
`Conflict`.
"""

import logging
import threading
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, cast

from flowctl.base.failpoints import reach
from flowctl.base.system import entry_points
from flowctl.base.system.backoff import Outage
from flowctl.errors import Conflict, FlowError, Misconfigured, Unavailable
from flowctl.features.alerts.services.channel_sources import FOR_ALERTS, GROUP, ChannelSource
from flowctl.features.monitoring.jobs import event_sinks, otlp
from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.alerts import AlertChange, StoredChannel
from flowctl.model.ids import derived_id, new_id
from flowctl.services.control import Control
from flowctl.services.records.stream import EventFilter
lazy from flowctl.features.alerts.services import channel_sources
lazy from flowctl.features.alerts.services.alert_messages import compose, compose_test
lazy from flowctl.services.cluster import obstacles
lazy from flowctl.services.records import stream

if TYPE_CHECKING:
    from flowctl.features.alerts.services.alert_channels import Channel, WatchdogChannel

log = logging.getLogger(__name__)

BUILT_IN = {"file": event_sinks.to_file, "otlp": otlp.export, "webhook": event_sinks.to_webhook}
BATCH = 100
"""Events read at once; one event covers all calls of a commit."""
MOST_CHANGES = 500
"""Begins and ends of alerts in one message."""
MAX_BACKLOG = 100_000
"""Maximum events that wait for an adaptor; older ones are dropped."""
_CHANNEL_REST = 25.0
"""Seconds after which a channel without news gets a turn, also for mails that were deferred."""
_REOPEN_AFTER = 10.0
"""Seconds until channels that could not be opened are tried again."""
_MAX_RETRY_AFTER = 3600.0
"""Maximum seconds of a pause that a server requests."""
_WATCHDOG_LEAD = 2.5
"""Seconds by which the call of a watchdog may be early: half the time between its turns."""
_USUAL_DELAY = 5.0
"""Seconds that a delivery may take without being a sign of trouble."""

Deliver = Callable[[Sequence[dict[str, Any]]], None]


class Adaptor:
    """One adaptor, in one term."""

    _LONGEST_PAUSE = 30.0

    def __init__(self, control: Control, url: str, place: str, term: int) -> None:
        bare, _, channels = url.partition("#")
        self._control = control
        self._term = term
        self._url = bare
        self.place = place
        """Its stored name or its URL without secrets, by which logs, alerts and users name it."""

        self._full_url = url
        self._name = derived_id("adaptor", url)
        self._filter = EventFilter(channels=tuple(filter(None, channels.split(","))))

        self._deliver: Deliver | None = None
        self._thread: threading.Thread | None = None
        self._outage = Outage(least=2.0, cap=self._LONGEST_PAUSE)
        self._next = -inf
        self._since = 0.0
        """When it last made progress, or began a delivery after a successful one."""
        self.error = ""

    def turn(self) -> None:
        """Deliver pending events in a separate thread, unless it is still running."""
        now = self._control.clock.monotonic()
        if not self._is_busy() and now >= self._next:
            if not self.error:
                self._since = now
            self._thread = threading.Thread(target=self._try, name="adaptor", daemon=True)
            self._thread.start()

    def _is_busy(self) -> bool:
        return self._thread is not None and self._thread.is_alive()

    def _try(self) -> None:
        try:
            self._work()
        except Conflict as error:  # another scheduler leads and continues from the cursor
            log.info("%s: %s", self.place, error)
        except Exception as error:  # noqa: BLE001 - third-party code
            self._put_off(error)
        except SystemExit as error:
            self._put_off(RuntimeError(f"the adaptor called exit({error.code!r})"))
        else:
            self._outage.end()
            self.error = ""

    def _put_off(self, error: Exception) -> None:
        now = self._control.clock.monotonic()
        requested = min(getattr(error, "retry_after", None) or 0.0, _MAX_RETRY_AFTER)
        pause = max(self._outage.record_failure(now), requested)
        self._next = now + pause
        self.error = self._without_secrets(self._reason(error))
        log.warning("%s: %s; retry in %.0f s", self.place, self.error, pause)

    def _reason(self, error: Exception) -> str:
        return error.message if isinstance(error, FlowError) else f"{type(error).__name__}: {error}"

    def _without_secrets(self, text: str) -> str:
        return channel_sources.without_secrets(text, self._full_url)

    def status(self) -> tuple[str, float, str]:
        """Return its URL, for how many seconds it has accepted nothing, and why."""
        is_behind = self.error or self._is_busy()
        seconds = self._control.clock.monotonic() - self._since if is_behind else 0.0
        why = self.error or ("it does not respond" if seconds > _USUAL_DELAY else "")
        return self.place, seconds, why

    def finish(self, timeout: float) -> None:
        """Wait for a running delivery, which the next leader would repeat; not if it is failing."""
        if self._thread is not None and not self.error:
            self._thread.join(timeout)

    def _work(self) -> None:
        if self._deliver is None:
            self._deliver = adaptor_for(self._url)
        mark = self._begin()
        while True:
            batch, after = stream.read(self._control, mark, self._filter, limit=BATCH)
            if after == mark:
                return
            if batch:
                self._deliver([document for _, document in batch])
            self._advance(after)
            mark = after

    def _begin(self) -> Mark:
        """Return the cursor to continue from: the stored one or now, but not too far behind."""
        events = self._control.store.events
        newest = events.mark()
        mark = events.cursor(self._name)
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
        self._since = self._control.clock.monotonic()

    def _record_dropped(self, count: int) -> None:
        now = self._control.clock.now()
        place = self.place
        note = f"{count} events were dropped: the adaptor was too slow or unavailable for too long"
        log.warning("%s: %s", place, note)
        event = Event(id=0, at=now, kind="adaptor", object=place, action="dropped", note=note)
        self._control.store.events.add([event])


class AlertAdaptor(Adaptor):
    """Sends the begins and ends of alerts to a channel, in groups.

    The end of a group is stored before it is sent. So a message that may have arrived is repeated
    unchanged and with the same key, also by another leader.
    """

    def __init__(self, control: Control, source: ChannelSource, term: int) -> None:
        super().__init__(control, source.url, source.place, term)
        self.source = source
        self._due = -inf  # what an earlier leader has left does not wait again
        self._sent_at = -inf
        self._delivered = 0
        """The ID of the last change that was sent, in case it could not be stored."""
        self._news = 0
        """How often this leader has stored changes of alerts."""
        self._caught_up = (-1, -inf)
        """That number and the time, when a turn last found no change."""

    def note_changes(self) -> None:
        """Note that changes of alerts were stored; the first after a rest waits for others."""
        if self._caught_up[0] == self._news and self.source.channel:
            self._due = max(
                self._due, self._control.clock.monotonic() + self.source.channel.options.wait
            )
        self._news += 1

    @property
    def needs_turn(self) -> bool:
        """Whether there may be changes to send, or it is time to make sure that there are none."""
        news, at = self._caught_up
        return news != self._news or self._control.clock.monotonic() - at >= _CHANNEL_REST

    def wait_for(self, earlier: AlertAdaptor) -> None:
        """Start after the running delivery of an adaptor, if both use the same position."""
        own = self.source.channel
        other = earlier.source.channel
        if own and other and own.identity == other.identity:
            self._thread = earlier._thread

    def send_test(self, requester: str) -> str:
        """Send a test message; return why it did not reach everybody, or nothing."""
        try:
            channel = self._open()
            message = compose_test(requester, channel.options.name, self._control.clock.now())
            return self._without_secrets(channel.confirm(message, new_id()))
        except Exception as error:  # noqa: BLE001 - the user needs the cause, whatever it is
            return self._without_secrets(self._reason(error))

    def _open(self) -> Channel:
        if self.source.channel is None:
            raise Misconfigured(self.source.fault)
        return self.source.channel

    def _reason(self, error: Exception) -> str:
        return channel_sources.reason_of(error)

    def _work(self) -> None:
        channel = self._open()
        alerts = self._control.store.alerts
        term = self._term
        name = channel.identity
        options = channel.options
        news = self._news
        channel.catch_up()

        # IDs of changes: those up to `sent` have arrived, and those up to `sending` may have.
        sent, sending = alerts.position(name) or alerts.add_channel(name, term=term)
        if self._delivered > sent:
            sent = sending = self._delivered
            alerts.advance(name, sent, sending, term=term)

        is_repeated = sending > sent
        changes = alerts.changes(name, sent, MOST_CHANGES)
        self._caught_up = (-1, -inf) if changes else (news, self._control.clock.monotonic())
        if changes and not is_repeated and self._control.clock.monotonic() < self._due:
            return

        end = sending if is_repeated or not changes else changes[-1].id
        group = [change for change in changes if change.id <= end and channel.accepts(change.alert)]
        if group:
            alerts.advance(name, sent, end, term=term)
            self._send(channel, group, None if is_repeated else sent)
            self._delivered = end
            self._sent_at = self._control.clock.monotonic()
            reach("scheduler.alerted")

        if len(changes) < MOST_CHANGES:  # otherwise the rest of a storm follows at once
            now = self._control.clock.monotonic()
            self._due = max(now + options.wait, self._sent_at + options.every)

        if end > sent:
            alerts.advance(name, end, end, term=term)

    def _send(self, channel: Channel, group: Sequence[AlertChange], start: int | None) -> None:
        """Send a group; `start` is the position before a new one, and None for a repeated one.

        If a new group certainly has not arrived, the position returns to `start`, so that the next
        attempt includes later changes. After `RuntimeError` or `Unavailable`, it may have arrived.
        """
        message = compose(group, channel.options.name)
        key = derived_id(channel.identity, str(group[-1].id), group[-1].at.isoformat())
        try:
            refused = channel.send(message, key)
        except Exception as error:
            if start is not None and not isinstance(error, RuntimeError | Unavailable):
                self._control.store.alerts.advance(channel.identity, start, start, term=self._term)
            raise
        log.info("%s: sent %s", self.place, message.subject)
        if refused:
            log.warning("%s: %s", self.place, self._without_secrets(refused))


class WatchdogAdaptor(AlertAdaptor):
    """Calls an outside monitor at intervals; it gets a turn only while the cluster works."""

    _LONGEST_PAUSE = 10.0

    def _work(self) -> None:
        channel = cast("WatchdogChannel", self._open())
        now = self._control.clock.monotonic()
        # Rather early than late: the next turn comes only after some seconds.
        is_due = now - self._sent_at >= channel.options.every - _WATCHDOG_LEAD
        if is_due and not obstacles.database(self._control):
            channel.call()
            self._sent_at = now


class Adaptors:
    """The adaptors of the settings and the stored channels, in one term."""

    def __init__(self, control: Control, term: int) -> None:
        self._control = control
        self._term = term
        self._for_events: list[Adaptor] = []
        for url in dict.fromkeys(control.settings.adaptors):
            if not channel_sources.is_channel(url):
                taken = [adaptor.place for adaptor in self._for_events]
                place = channel_sources.unique_label(url, taken)
                self._for_events.append(Adaptor(control, url, place, term))
        self._lock = threading.Lock()
        self._channels: list[AlertAdaptor] = []
        """Those that receive alerts."""
        self._watchdogs: list[AlertAdaptor] = []
        self._stored: Sequence[StoredChannel] | None = None
        self._reopen_at = -inf

    def read_channels(self) -> None:
        """Follow the changes of the stored channels; unchanged ones continue undisturbed."""
        with self._lock:
            stored = self._control.store.alerts.channels()
            now = self._control.clock.monotonic()
            if stored == self._stored and now < self._reopen_at:
                return
            sources = channel_sources.open_all(self._control, stored)
            adaptors = [self._adaptor_of(source) for source in sources]
            self._channels = [adaptor for adaptor in adaptors if adaptor.source.gets_alerts]
            self._watchdogs = [adaptor for adaptor in adaptors if not adaptor.source.gets_alerts]
            self._stored = stored
            has_fault = any(source.fault for source in sources)
            self._reopen_at = now + _REOPEN_AFTER if has_fault else inf

    def _adaptor_of(self, source: ChannelSource) -> AlertAdaptor:
        for adaptor in (*self._channels, *self._watchdogs):
            if adaptor.source == source:
                return adaptor
        kind = AlertAdaptor if source.gets_alerts else WatchdogAdaptor
        successor = kind(self._control, source, self._term)
        for adaptor in self._channels:
            successor.wait_for(adaptor)
        return successor

    def channels(self) -> list[AlertAdaptor]:
        """Return the adaptors of all channels, including watchdogs."""
        if self._control.clock.monotonic() >= self._reopen_at:
            self.read_channels()
        return [*self._channels, *self._watchdogs]

    def note_changes(self) -> None:
        """Tell the channels that changes of alerts were stored."""
        for channel in self._channels:
            channel.note_changes()

    def count_due(self) -> int:
        """Return for how many adaptors `run` has work; nothing announces the events of calls."""
        failing = sum(bool(adaptor.error) for adaptor in self.channels())
        return len(self._for_events) + failing + sum(each.needs_turn for each in self._channels)

    def run(self) -> int:
        """Deliver to all adaptors; return their number.

        Raises:
            Misconfigured: some do not work; the message names them with the reason.
        """
        adaptors = [*self._for_events, *self.channels()]
        for adaptor in (*self._for_events, *self._channels):
            adaptor.turn()
        if troubles := [
            f"{adaptor.place}: {adaptor.error}" for adaptor in adaptors if adaptor.error
        ]:
            raise Misconfigured("; ".join(troubles))
        return len(adaptors)

    def call_watchdogs(self) -> None:
        """Tell the outside monitors that the cluster works, unless no alert could reach anybody."""
        if self._channels and all(channel.error for channel in self._channels):
            return
        for watchdog in self._watchdogs:
            watchdog.turn()

    def finish(self, timeout: float) -> None:
        """Wait for running deliveries of alerts, at most `timeout` seconds."""
        clock = self._control.clock
        deadline = clock.monotonic() + timeout
        for adaptor in self._channels:
            adaptor.finish(max(0.0, deadline - clock.monotonic()))

    def statuses(self) -> list[tuple[str, float, str]]:
        """Return for each adaptor its URL, for how many seconds it has been failing, and why."""
        return sorted(adaptor.status() for adaptor in (*self._for_events, *self.channels()))


def adaptor_for(url: str) -> Deliver:
    """Return the delivery function of a URL; `NAME:...` or `NAME+...` names the adaptor.

    Raises:
        Misconfigured: no package has an adaptor of this name, or several have.
    """
    name = channel_sources.adaptor_name(url)
    if name in BUILT_IN:
        return partial(BUILT_IN[name], url)
    deliver: Deliver = entry_points.load(GROUP, name, "adaptor", {*BUILT_IN, *FOR_ALERTS})(url)
    return deliver

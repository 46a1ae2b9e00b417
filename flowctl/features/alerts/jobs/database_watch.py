"""Reports an outage of the database, and its end, to the channels.

All other alerts need the database. So every scheduler remembers the channels and the rules, also in
a file for its next start. The URLs in that file stay encrypted.

Without the database, schedulers cannot agree on who reports. They take turns in an order that they
have read before: each waits `TURN` seconds longer than the one before it, which may have been lost
with the database. The end is reported once, because the database then decides by whom.
"""

import logging
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from functools import cached_property
from typing import TYPE_CHECKING
from urllib.parse import quote, urlsplit

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.config.addresses import nodes_of
from flowctl.base.daemons.time_scale import scaled
from flowctl.base.system.files import write_atomically
from flowctl.errors import FlowError, Misconfigured, SchemaMismatch
from flowctl.features.alerts.rules.alert_rules import DEFAULTS, rules_of
from flowctl.features.alerts.rules.alerts import Key, Subject, judge
from flowctl.features.alerts.services.channel_sources import ChannelSource
from flowctl.model.cluster.alerts import (
    Alert,
    AlertChange,
    Alerting,
    Rule,
    StoredChannel,
)
from flowctl.model.ids import derived_id
from flowctl.services.control import Control
lazy from flowctl.features.alerts.services import channel_sources
lazy from flowctl.features.alerts.services.alert_messages import compose

if TYPE_CHECKING:
    from flowctl.features.alerts.services.alert_channels import Channel

log = logging.getLogger(__name__)

TURN = 30.0
"""Seconds between the reports of two schedulers about one outage."""
_SUBJECT: Subject = ("database", "", "database", "unreachable")
_INTERVAL = 5.0
_RETRY_AFTER = 30.0
"""Seconds until a channel that has failed is tried again."""
_USUAL_DELAY = 10.0
"""Seconds that a request may take without being a sign of an outage."""
_SAME_END = timedelta(minutes=2)
"""The time within which all schedulers notice the end of an outage."""
_GIVE_UP_AFTER = timedelta(days=1)
"""The time after the end of an outage for which a failing channel is tried."""


class _Known(Struct, frozen=True, kw_only=True):
    """What a scheduler has last read from the database."""

    channels: tuple[StoredChannel, ...] = ()
    rules: tuple[Rule, ...] = ()
    rank: int = 0
    """How many schedulers have their turn before this one."""


class _Outage(Struct, kw_only=True):
    """An alert that is active, or whose end some channel has not got."""

    alert: Alert
    ended_at: datetime | None = None
    got_begin: set[str] = set()
    """The identities of channels, as in the next fields."""
    claimed: set[str] = set()
    """Those to which this scheduler, and no other, reports the end."""
    got_end: set[str] = set()

    @property
    def key(self) -> Key:
        """What identifies its alert."""
        return self.alert.rule, self.alert.kind, self.alert.network, self.alert.object


class _Memory(Struct, frozen=True, kw_only=True):
    """The content of the file."""

    database: str = ""
    """The address of the database that `known` are from."""
    known: _Known = _Known()
    outages: tuple[_Outage, ...] = ()


class DatabaseWatch:
    """The watch of one scheduler.

    One thread uses `attempt` and `read`, and may hang on the database. Another calls `report`.
    """

    def __init__(self, control: Control, name: str, holder: str) -> None:
        self._control = control
        self._name = name
        self._holder = holder
        self._file = control.settings.paths.data / f"alerts-{quote(name, safe='')}.json"

        memory = self._load()
        self._saved = msgspec.json.encode(memory)
        # At another address, the database may be that of another cluster.
        is_same = memory.database == _address_of(control.settings.state)
        self._known = memory.known if is_same else _Known(rules=_of_database(DEFAULTS))
        self._outages = list(memory.outages)
        self._sources = channel_sources.open_all(control, self._known.channels)

        self._error: str | None = None
        """Why the last attempt failed; empty if it succeeded, and None if that is unknown."""
        self._trying_since: float | None = None
        self._pending: dict[Key, float] = {}
        self._retry_at: dict[str, float] = {}

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Note whether the database serves the requests in the `with` block."""
        if self._trying_since is None:
            self._trying_since = self._control.clock.monotonic()
        try:
            yield
        except SchemaMismatch:  # it responds, but is not yet or no longer that of the cluster
            self._error = None
            self._trying_since = None
            raise
        except FlowError as error:
            self._error = "; ".join(filter(None, (error.message, error.remedy)))
            raise
        self._error = ""
        self._trying_since = None

    def read(self) -> Alerting:
        """Read what a report will need; return what this scheduler can do for alerts."""
        store = self._control.store
        channels = tuple(store.alerts.channels())
        if channels != self._known.channels or any(source.fault for source in self._sources):
            self._sources = channel_sources.open_all(self._control, channels)
        self._known = replace(self._known, channels=channels)

        if not self._sources:
            return Alerting()

        faults = [f"{source.place}: {source.fault}" for source in self._sources if source.fault]
        alerting = Alerting(
            channels=sum(source.gets_alerts and not source.fault for source in self._sources),
            faults=tuple(faults),
            is_beside_database=self._is_beside_database,
        )

        rules = self._known.rules
        with suppress(Misconfigured):  # rules of a later release; the leader reports them
            rules = _of_database(rules_of(store.alerts.rulebook()))
        self._known = _Known(channels=channels, rules=rules, rank=self._rank(alerting))
        return alerting

    def _rank(self, own: Alerting) -> int:
        """Return the turn of this scheduler; those that a database host takes with it are last."""
        return sum(
            (other.alerting.is_beside_database, other.name, other.holder)
            < (own.is_beside_database, self._name, self._holder)
            for other in self._control.store.schedulers.schedulers()
            if other.is_running and other.alerting and other.alerting.channels
        )

    @cached_property
    def _is_beside_database(self) -> bool:
        hosts = [urlsplit(url).hostname for url in nodes_of(self._control.settings.state)]
        return any(not host or _is_this_machine(host) for host in hosts)

    def report(self) -> float:
        """Send what is due; return the seconds until the next call."""
        if self._sources:
            self._judge()
        for source in self._sources:
            self._try_to_notify(source)
        self._outages = [outage for outage in self._outages if not self._needs_no_message(outage)]
        self._save()
        return scaled(_INTERVAL)

    def _judge(self) -> None:
        moment = self._control.clock.monotonic()
        now = self._control.clock.now()
        known = self._known
        active = [outage for outage in self._outages if not outage.ended_at]

        seconds = self._seconds_down(moment)
        reading = seconds
        if seconds:
            # A restart counts from 0 again, which must not end an alert.
            earlier = [outage.alert.value for outage in active]
            reading = max([seconds - known.rank * scaled(TURN), 0.0, *earlier])

        raised = frozenset(outage.key for outage in active)
        verdict = judge(known.rules, {_SUBJECT: reading}, raised, self._pending, moment)
        self._pending = dict(verdict.since)

        for outage in active:
            if outage.key in verdict.cleared:
                outage.ended_at = now

        rules = {rule.name: rule for rule in known.rules}
        for key, value in verdict.raised:
            began_at = now - timedelta(seconds=seconds or 0.0)
            self._outages.append(_Outage(alert=self._alert(rules[key[0]], began_at, value)))

    def _seconds_down(self, moment: float) -> float | None:
        since = self._trying_since
        seconds = 0.0 if since is None else moment - since
        if self._error or seconds > _USUAL_DELAY:
            return max(seconds, 1.0)
        return None if self._error is None else 0.0

    def _alert(self, rule: Rule, began_at: datetime, value: float) -> Alert:
        cause = self._error or "it does not respond"
        kind, network, name, _ = _SUBJECT
        return Alert(
            rule=rule.name,
            kind=kind,
            network=network,
            object=name,
            severity=rule.severity,
            at=began_at,
            value=value,
            sentence=f"scheduler {self._name} cannot use the database: {cause}",
        )

    def _try_to_notify(self, source: ChannelSource) -> None:
        """Send a channel what it lacks, unless it has just failed."""
        channel = source.channel
        moment = self._control.clock.monotonic()
        if channel is None or moment < self._retry_at.get(source.place, moment):
            return
        try:
            for outage in self._outages:
                if self._is_due(outage, channel):
                    self._send(outage, channel, source)
                if outage.ended_at:
                    outage.got_end.add(channel.identity)
        except Exception as error:  # noqa: BLE001 - the other channels must get it
            reason = channel_sources.without_secrets(channel_sources.reason_of(error), source.url)
            log.warning("%s: cannot report the outage of the database: %s", source.place, reason)
            self._retry_at[source.place] = moment + scaled(_RETRY_AFTER)

    def _is_due(self, outage: _Outage, channel: Channel) -> bool:
        """Return whether this scheduler has to send a message; an end is claimed for that."""
        if channel.identity in outage.got_end or not channel.accepts(outage.alert):
            return False
        if outage.ended_at is None:
            return not (channel.identity in outage.got_begin or channel.needs_database)
        if channel.identity not in outage.claimed:
            since = max(outage.alert.at, outage.ended_at - _SAME_END)
            if self._control.store.alerts.claim_end(channel.identity, since, outage.ended_at):
                outage.claimed.add(channel.identity)
        return channel.identity in outage.claimed

    def _send(self, outage: _Outage, channel: Channel, source: ChannelSource) -> None:
        """Send the begin of an outage, its end, or both if the channel has missed the begin."""
        alert = outage.alert
        changes = []
        if channel.identity not in outage.got_begin:
            changes.append(AlertChange(id=0, at=alert.at, has_ended=False, alert=alert))
        if outage.ended_at:
            changes.append(AlertChange(id=0, at=outage.ended_at, has_ended=True, alert=alert))
        message = compose(changes, channel.options.name)
        key = derived_id(channel.identity, alert.rule, changes[-1].at.isoformat())
        refused = channel.send(message, key)
        outage.got_begin.add(channel.identity)
        log.info("%s: sent %s", source.place, message.subject)
        if refused:
            reason = channel_sources.without_secrets(refused, source.url)
            log.warning("%s: %s", source.place, reason)

    def _needs_no_message(self, outage: _Outage) -> bool:
        if outage.ended_at is None:
            return not self._sources and self._error == ""
        identities = {source.channel.identity for source in self._sources if source.channel}
        is_old = self._control.clock.now() - outage.ended_at > _GIVE_UP_AFTER
        return is_old or identities <= outage.got_end

    def _load(self) -> _Memory:
        try:
            return decoding.decode(self._file.read_bytes(), _Memory)
        except FileNotFoundError:
            return _Memory()
        except (OSError, msgspec.MsgspecError) as error:
            log.warning("cannot read %s: %s", self._file, error)
            return _Memory()

    def _save(self) -> None:
        memory = _Memory()
        if self._sources or self._outages:
            address = _address_of(self._control.settings.state)
            memory = _Memory(database=address, known=self._known, outages=tuple(self._outages))
        content = msgspec.json.encode(memory)
        if content == self._saved:
            return
        self._saved = content
        try:
            self._file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(self._file, content)
        except OSError as error:
            log.warning("cannot write %s: %s", self._file, error.strerror)


def _of_database(rules: tuple[Rule, ...]) -> tuple[Rule, ...]:
    return tuple(rule for rule in rules if rule.kind == _SUBJECT[0])


def _address_of(url: str) -> str:
    """Return the hosts and the name of a database, which stay when its login changes."""
    return url.partition("?")[0].rpartition("@")[2]


def _is_this_machine(host: str) -> bool:
    """Return whether a name has an address of this machine; only those can be bound."""
    with suppress(OSError, UnicodeError):
        for family, kind, _, _, address in socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.bind(address)
                return True
    return False

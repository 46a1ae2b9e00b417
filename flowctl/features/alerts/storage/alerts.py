"""Raised alerts, their changes, the channels and the alert rules, shared by all schedulers.

Each time that an alert is raised, cleared or due for a reminder, an event stores the whole alert.
The `object` of that event is the name of the channel to notify, or empty for all channels.

`term` numbers the time for which one scheduler leads. `check_term` refuses the writes of a former
leader, and locks the leader's lease. So changes become visible in the order of their IDs.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime

import msgspec
from msgspec import structs
from peewee import SQL

from flowctl.base import decoding
from flowctl.errors import NotFound, Refused
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.alerts import CHANGE, Alert, AlertChange, StoredChannel
from flowctl.model.networks.naming import nearest
from flowctl.state.db.bulk_sql import insert_rows
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import (
    bump_revision,
    check_term,
    delete,
    insert,
    load,
    record,
    select,
    update,
)
from flowctl.state.db.tables import CounterRow
from flowctl.state.db.traffic_tables import AlertChannelRow, AlertRow, EventRow, RulebookRow

_BOOK = "alerts"
_REMINDER = "reminded"
_CHANGES = (EventRow.kind == CHANGE, SQL("kind <> 'call'"))  # the second enables the partial index
_KEEP = "ON CONFLICT (name) DO NOTHING"
_REPLACE = "ON CONFLICT (name) DO UPDATE SET value = excluded.value"


class Alerts(Repository):
    """Alerts that are raised and not cleared."""

    @reading
    def list(self) -> Sequence[Alert]:
        """Return the raised alerts, oldest first."""
        return load(self.database, Alert, AlertRow, order=(AlertRow.at, AlertRow.rule))

    @writing
    def change(
        self, raised: Iterable[Alert], cleared: Iterable[Alert], *, term: int | None = None
    ) -> None:
        """Raise and clear alerts, each with an event.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        for alert in cleared:
            if delete(self.database, AlertRow, *_conditions_for(alert)):
                self._record(alert, "cleared", alert.rule)
        for alert in raised:
            row = AlertRow.insert(**structs.asdict(alert)).on_conflict_ignore()
            if self.database.change(row):
                self._record(alert, "raised", alert.sentence)

    @writing
    def reword(
        self, alerts: Iterable[Alert], reminders: Iterable[Alert] = (), *, term: int
    ) -> None:
        """Replace active alerts by these, without events; channels are told again of `reminders`.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        for alert in alerts:
            # Accounts of schedulers may insert and delete alerts, but not update them.
            if delete(self.database, AlertRow, *_conditions_for(alert)):
                self.database.change(AlertRow.insert(**structs.asdict(alert)))
        for alert in reminders:
            self._record_change(alert, _REMINDER)

    def _record(self, alert: Alert, action: str, note: str) -> None:
        record(self.database, "alert", alert.object, action, note, alert.network)
        self._record_change(alert, action)

    def _record_change(self, alert: Alert, action: str, channel: str = "") -> None:
        body = msgspec.json.encode(alert).decode()
        record(self.database, CHANGE, channel, action, body, alert.network)

    @reading
    def changes(self, channel: str, after: int, limit: int) -> Sequence[AlertChange]:
        """Return the first changes for a channel after an ID."""
        where = (*_CHANGES, EventRow.id > after, EventRow.object.in_(["", channel]))
        return [
            AlertChange(
                id=event.id,
                at=event.at,
                has_ended=event.action == "cleared",
                alert=decoding.decode(event.note, Alert),
                is_reminder=event.action == _REMINDER,
            )
            for event in load(
                self.database, Event, EventRow, *where, order=(EventRow.id,), limit=limit
            )
        ]

    @reading
    def position(self, channel: str) -> tuple[int, int] | None:
        """Return the IDs of the last change that a channel has, and the last that it may have.

        They differ while it is unknown whether a message has arrived. A new channel has None.
        """
        names = _counters(channel)
        fields = [CounterRow.name, CounterRow.value]
        counters = dict(select(self.database, fields, CounterRow.name.in_(names)))
        return (counters[names[0]], counters[names[1]]) if counters else None

    @writing
    def advance(self, channel: str, sent: int, sending: int, *, term: int) -> None:
        """Store the `position` of a channel.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        rows = [*zip(_counters(channel), (sent, sending), strict=True)]
        insert_rows(self.database, "counter", ("name", "value"), rows, _REPLACE)

    @writing
    def add_channel(self, channel: str, *, term: int) -> tuple[int, int]:
        """Let a new channel start with the active alerts, and return its `position`.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        newest = select(
            self.database, [EventRow.id], *_CHANGES, order=(EventRow.id.desc(),), limit=1
        )
        start = newest[0][0] if newest else 0
        self.advance(channel, start, start, term=term)
        for alert in self.list():
            self._record_change(alert, "raised", channel)
        return start, start

    @writing
    def claim_end(self, channel: str, since: datetime, ended_at: datetime) -> bool:
        """Return whether the caller reports the end of an outage of the database to a channel.

        It does, unless another scheduler has claimed an end that is later than `since`.
        """
        name = f"{channel}.outage"
        insert_rows(self.database, "counter", ("name", "value"), [(name, 0)], _KEEP)
        is_unclaimed = (CounterRow.name == name, CounterRow.value <= int(since.timestamp()))
        seconds = int(ended_at.timestamp())
        return bool(update(self.database, CounterRow, is_unclaimed, value=seconds))

    @reading
    def channels(self) -> Sequence[StoredChannel]:
        """Return the stored channels, by name."""
        return load(self.database, StoredChannel, AlertChannelRow)

    @writing
    def save_channel(self, channel: StoredChannel) -> None:
        """Add a channel, or replace the one of its name.

        Raises:
            Refused: another one has the same identity.
        """
        bump_revision(self.database)
        for other in self.channels():
            if other.identity == channel.identity and other.name != channel.name:
                raise Refused(
                    f"channel {other.name} already sends the same alerts to this receiver",
                    remedy=f"change that one: flowctl alerts set-channel {other.name}",
                )
        delete(self.database, AlertChannelRow, AlertChannelRow.name == channel.name)
        insert(self.database, AlertChannelRow, [structs.asdict(channel)])

    @writing
    def delete_channel(self, name: str) -> None:
        """Delete a channel.

        Raises:
            NotFound: it does not exist.
        """
        bump_revision(self.database)
        if not delete(self.database, AlertChannelRow, AlertChannelRow.name == name):
            near = nearest(name, [channel.name for channel in self.channels()])
            raise NotFound("channel", name, near=near, remedy="flowctl alerts channels")

    @reading
    def rulebook(self) -> str:
        """Return the text of the custom rules; empty if there are none."""
        books = select(self.database, [RulebookRow.body], RulebookRow.name == _BOOK)
        return next((body for (body,) in books), "")

    @writing
    def write(self, text: str) -> None:
        """Replace the custom rules."""
        delete(self.database, RulebookRow, RulebookRow.name == _BOOK)
        insert(self.database, RulebookRow, [{"name": _BOOK, "body": text}])


def _counters(channel: str) -> tuple[str, str]:
    return f"{channel}.sent", f"{channel}.sending"


def _conditions_for(alert: Alert) -> tuple[object, ...]:
    return (
        AlertRow.rule == alert.rule,
        AlertRow.kind == alert.kind,
        AlertRow.network == alert.network,
        AlertRow.object == alert.object,
    )

"""Raised alerts and the alert rules, shared by all schedulers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import structs

from flowctl.model.cluster.alerts import Alert
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import check_term, delete, insert, load, record, select
from flowctl.state.db.traffic_tables import AlertRow, RulebookRow

_BOOK = "alerts"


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
            if delete(self.database, AlertRow, *_is(alert)):
                self._record(alert, "cleared", alert.rule)
        for alert in raised:
            row = AlertRow.insert(**structs.asdict(alert)).on_conflict_ignore()
            if self.database.change(row):
                self._record(alert, "raised", alert.sentence)

    @writing
    def reword(self, alerts: Iterable[Alert], *, term: int) -> None:
        """Replace active alerts by these, without events.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        for alert in alerts:
            # Accounts of schedulers may insert and delete alerts, but not update them.
            if delete(self.database, AlertRow, *_is(alert)):
                self.database.change(AlertRow.insert(**structs.asdict(alert)))

    def _record(self, alert: Alert, action: str, note: str) -> None:
        record(self.database, "alert", alert.object, action, note, alert.network)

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


def _is(alert: Alert) -> tuple[object, ...]:
    return (
        AlertRow.rule == alert.rule,
        AlertRow.kind == alert.kind,
        AlertRow.network == alert.network,
        AlertRow.object == alert.object,
    )

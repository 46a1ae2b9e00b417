"""Count active alerts and report new ones, in any view."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.errors import FlowError
from flowctl.model.cluster.alerts import Alert
from flowctl.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.monitoring import alerts
from flowctl.tui.core.screen_protocols import PartScreen

PERIOD = 5.0
"""Seconds between two reads."""


class AlertNotifier:
    """Reads the active alerts periodically."""

    def __init__(self, screen: PartScreen) -> None:
        self._screen = screen
        self._known: frozenset[str] | None = None
        self._next = 0.0
        self.count = 0

    def tick(self) -> None:
        """Read the alerts if it is time."""
        now = self._screen.cockpit.clock.monotonic()
        if now >= self._next:
            self._next = now + PERIOD
            self._screen.threads.submit(self._look)

    def forget(self) -> None:
        """Discard the alerts of the former cluster."""
        self._known, self._next, self.count = None, 0.0, 0

    def _look(self, control: Control) -> None:
        """Read the active alerts; keep the former ones if that fails."""
        try:
            self._screen.call_later(self._take, alerts.list_alerts(control))
        except FlowError:
            return

    def _take(self, found: Sequence[Alert]) -> None:
        """Report alerts that are new since the last read; the first read reports none."""
        names = {alert.name: alert for alert in found}
        fresh = [
            names[name] for name in names if self._known is not None and name not in self._known
        ]
        self._known, self.count = frozenset(names), len(names)
        if fresh:
            more = f" (and {len(fresh) - 1} more)" if len(fresh) > 1 else ""
            self._screen.show_message(f"alert: {fresh[0].sentence}{more}; :alerts", Tone.BAD)
            if self._screen.cockpit.alert_bell:
                self._screen.app.bell()
        self._screen.repaint_bars()

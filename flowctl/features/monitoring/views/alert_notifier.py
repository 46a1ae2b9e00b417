"""Count problems and active alerts, and report new alerts, in any view.

Each read also renews `cockpit.denied`, the actions that the account of the user may not take,
and the header's word for a network.
"""

from collections.abc import Sequence
from functools import partial

from flowctl.errors import FlowError
from flowctl.model.cluster.alerts import Alert
from flowctl.model.networks.words import OF_RECIPES
from flowctl.model.summaries import Overview
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.commands.rights import denied_actions
from flowctl.tui.core.screen_protocols import PartScreen
lazy from flowctl.features.alerts.services import alerts
lazy from flowctl.features.monitoring.services import checks, overview, servers
lazy from flowctl.services import object_names
lazy from flowctl.services.cluster import fleet

PERIOD = 5.0
"""Seconds between two reads."""
_REST, _LONGEST_REST = 400, 60.0
"""The checks pause for a multiple of their duration, up to some seconds.

Thus large networks cost little.
"""


class AlertNotifier:
    """Reads the problems and the active alerts periodically."""

    def __init__(self, screen: PartScreen) -> None:
        self._screen = screen
        self._known: frozenset[str] | None = None
        """The names of the alerts at the last read; None before the first."""
        self._next = self._next_check = 0.0
        """When the alerts are read again, and when the slower checks may run; 0 means at once."""
        self._problems: int | None = None
        self._hosts: object = None
        """The states of members and agents at the last read; a change cannot wait for the pause."""
        self._network = ""
        self._is_reading = False
        self.count = 0
        self.words = OF_RECIPES
        """Those for the selected network, or for all."""

    def problems(self) -> int | None:
        """Return the number of problems that the overview lists; None before the first read."""
        if isinstance(shown := self._screen.view.reading.value, Overview):
            self._problems = shown.failures
        return self._problems

    def tick(self, *, at_once: bool = False) -> None:
        """Read again if it is time, or `at_once`."""
        screen = self._screen
        now = screen.cockpit.clock.monotonic()
        if at_once or screen.network != self._network:
            self._next = 0.0
        if now >= self._next and not self._is_reading:
            if not self._next or self._problems is None:
                self._next_check = 0.0
            self._next = now + PERIOD
            self._is_reading = True
            self._network = screen.network
            # None skips the checks, since the overview runs them itself.
            network = None if screen.view.view_name == "overview" else screen.network
            screen.threads.submit(partial(self._look, network), self._fail)

    def forget(self) -> None:
        """Discard what was read of the former cluster."""
        self._known = None
        self._next = 0.0
        self.count = 0
        self._problems = None
        self._is_reading = False
        self._screen.cockpit.denied = frozenset()

    def _look(self, network: str | None, control: Control) -> None:
        """Read the active alerts, and the problems of a network unless the view has them."""
        active = alerts.list_alerts(control)
        hosts = (
            [member.fault for member in servers.recent_members(control)],
            [agent.status for agent in fleet.observed_agents(control)],
        )
        began = control.clock.monotonic()
        is_due = began >= self._next_check or frozenset(a.name for a in active) != self._known
        is_due |= hosts != self._hosts
        self._hosts = hosts
        if is_due:
            self.words = object_names.words(control, self._network)
        self._screen.call_later(self._take, active, denied_actions(control))
        if network is not None and is_due:
            findings = checks.run(overview.observe(control, network))
            self._problems = sum(finding.is_failure for finding in overview.fold_tasks(findings))
            rest = _REST * (control.clock.monotonic() - began)
            self._next_check = began + min(rest, _LONGEST_REST)
            self._screen.call_later(self._screen.repaint_bars)
        self._is_reading = False

    def _fail(self, _error: FlowError) -> None:
        self._is_reading = False
        self._problems = None

    def _take(self, active: Sequence[Alert], denied: frozenset[str]) -> None:
        """Report alerts that are new since the last read; the first read reports none."""
        self._screen.cockpit.denied = denied
        names = {alert.name: alert for alert in active}
        fresh = [
            names[name] for name in names if self._known is not None and name not in self._known
        ]
        self._known = frozenset(names)
        self.count = len(names)
        if fresh:
            more = f" (and {len(fresh) - 1} more)" if len(fresh) > 1 else ""
            self._screen.show_message(f"alert: {fresh[0].sentence}{more}; :alerts", Tone.BAD)
            if self._screen.cockpit.alert_bell:
                self._screen.app.bell()
        self._screen.repaint_bars()

"""The table of hosts, for `top` and the cockpit."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from flowctl.features.monitoring.services import hosts, servers
from flowctl.features.monitoring.text.hosts import host_table
from flowctl.model.cluster.servers import Member
from flowctl.output.render.basics.table import Table
from flowctl.services.control import Control

_SURVEY_EVERY = 10.0
"""Seconds; each survey connects to all members of the servers."""


class HostTable:
    """Reads the table repeatedly."""

    def __init__(self) -> None:
        self._members: Sequence[Member] = ()
        self._surveyed_at = -inf

    def read(self, control: Control) -> Table:
        """Return the hosts with their resources and roles."""
        if control.clock.monotonic() - self._surveyed_at >= _SURVEY_EVERY:
            self._members = servers.survey(control, None, servers.QUICK).members
            self._surveyed_at = control.clock.monotonic()
        return host_table(hosts.list_hosts(control, self._members), control.clock.now())

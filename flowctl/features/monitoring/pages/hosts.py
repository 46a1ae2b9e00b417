"""The table of hosts, for `top` and the cockpit."""

from flowctl.features.monitoring.text.hosts import host_table
from flowctl.output.render.basics.table import Table
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.services import hosts, servers


def read_host_table(control: Control) -> Table:
    """Return the hosts with their resources and roles."""
    members = servers.recent_members(control)
    return host_table(hosts.list_hosts(control, members), control.clock.now())

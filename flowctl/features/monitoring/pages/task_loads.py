"""The table of tasks with their figures, for `flowctl top` and the cockpit."""

from flowctl.features.monitoring.services.task_loads import TaskMeter
from flowctl.features.monitoring.text.top import task_loads
from flowctl.output.render.basics.table import Table
from flowctl.services.control import Control


class TaskTable:
    """Reads the table; reading it again costs less than the first time."""

    def __init__(self, network: str = "") -> None:
        self._network = network
        self._meter = TaskMeter()

    def read(self, control: Control) -> Table:
        """Return the tasks of the network, or of all, those that cause trouble first."""
        return task_loads(self._meter.measure(control, self._network), control.clock.now())

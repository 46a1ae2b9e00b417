"""Which tasks with periods need which, by their key `after`. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from graphlib import CycleError, TopologicalSorter

from flowctl.model.addresses import (
    QueueName,
    network_of,
    short_name_of,
    socket_of,
    socket_queue,
    split_name,
)
from flowctl.model.networks.flow import NetworkSpec, Socket
from flowctl.model.networks.period_needs import has_split_hours
from flowctl.model.networks.schedule import Schedule


class PeriodGraph:
    """The tasks that have a `period`, known by their queues."""

    def __init__(self, schedules: Mapping[QueueName, Schedule]) -> None:
        self.schedules = {name: one for name, one in schedules.items() if one.period}
        self._by_short_name = defaultdict[tuple[str, str], list[QueueName]](list)
        for name in self.schedules:
            self._by_short_name[network_of(name), _short(socket_of(name))].append(name)

        self.upstream: dict[QueueName, list[QueueName | None]] = {
            name: [self._resolve(name, text) for text in schedule.after]
            for name, schedule in self.schedules.items()
        }
        """The task that each name of `after` means; None if there is none with a period."""
        self.dependents: dict[QueueName, list[QueueName]] = {}
        for name, needed in sorted(self.upstream.items()):
            for task in dict.fromkeys(filter(None, needed)):
                self.dependents.setdefault(task, []).append(name)

    @staticmethod
    def of_sockets(sockets: Iterable[Socket]) -> PeriodGraph:
        """Return the graph of stored sockets."""
        return PeriodGraph({one.queue: one.spec.schedule for one in sockets if one.spec.schedule})

    def unknown(self, name: QueueName) -> list[str]:
        """Return the names in the `after` of a task that mean no single task with a period."""
        pairs = zip(self.schedules[name].after, self.upstream[name], strict=True)
        return [text for text, task in pairs if task is None]

    def misaligned(self, name: QueueName) -> list[QueueName]:
        """Return the needed tasks whose periods do not begin and end with those of a task."""
        own = self.schedules[name]
        needed = filter(None, self.upstream[name])
        return [task for task in needed if has_split_hours(own, self.schedules[task])]

    def circle(self) -> list[QueueName]:
        """Return tasks of which each needs the next, and the last is the first; or none."""
        try:
            self._sorter().prepare()
        except CycleError as error:
            return list(reversed(error.args[1]))
        return []

    def downstream(self, name: QueueName) -> list[QueueName]:
        """Return the tasks that need a task, also through others; each after those it needs."""
        reached = {name}
        ordered = []
        for task in () if self.circle() else self._sorter().static_order():
            if not reached.isdisjoint(self.upstream[task]):
                reached.add(task)
                ordered.append(task)
        return ordered

    def _sorter(self) -> TopologicalSorter[QueueName]:
        edges = sorted(self.upstream.items())
        return TopologicalSorter({name: list(filter(None, needed)) for name, needed in edges})

    def _resolve(self, owner: QueueName, text: str) -> QueueName | None:
        """Return the task of a name; it may omit the processor, or name a former one."""
        network, name = split_name(text)
        found = self._by_short_name.get((network or network_of(owner), _short(name)), [])
        exact = [task for task in found if socket_of(task) == name] or found
        return exact[0] if len(exact) == 1 else None


def schedules_in(spec: NetworkSpec) -> dict[QueueName, Schedule]:
    """Return the schedules that a network declares."""
    return {
        socket_queue(spec.name, processor.name, socket.name): socket.schedule
        for processor in spec.processors
        for socket in processor.sockets
        if socket.schedule
    }


def task_name(task: QueueName, seen_from: QueueName) -> str:
    """Return the short name of a task, with its network if that is another one.

    >>> task_name("sales.tasks.daily", "forecast.tasks.train")
    'sales/daily'
    """
    name = short_name_of(socket_of(task))
    return name if network_of(task) == network_of(seen_from) else f"{network_of(task)}/{name}"


def _short(name: str) -> str:
    return name.rpartition(".")[2].replace("_", "-")

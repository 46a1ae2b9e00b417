"""Divides the queues of an application among processors.

The queues of one worker's command line share a processor, whose sockets name their queue in
`celery_queue`. Any other queue is a processor with its name, which runs nothing if `-X` names it.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from flowctl.portable.celery.command_lines import WORKER, Command, worker_for
from flowctl.portable.celery.names import BEAT_PROCESSOR, OTHER_TASKS, name_in_queue, name_of
from flowctl.portable.celery.pools import SHARING, kind_of_pool
from flowctl.portable.celery.support import Harmless

_USUAL_NAME = "celery"
"""That of a worker without `--hostname`."""
_BEAT_KEYS = {"concurrency": 1, "fork_executors": False, "track": "errors"}
"""One process, whose checks do not fill the lists and charts."""


class Layout:
    """The processors of an application, as values of a recipe."""

    def __init__(
        self,
        conf: Any,
        commands: Sequence[Command],
        queues: Sequence[str],
        lifetimes: Mapping[str, float] | None = None,
    ) -> None:
        """Make the processors for these queues, and for those of the workers.

        `lifetimes` are the seconds after which messages expire, by queue.

        Raises:
            LookupError: a worker gets no queue, or no name.
        """
        self._conf = conf
        self._lifetimes = lifetimes or {}
        self._workers = [command for command in commands if command.kind == WORKER]
        named = [queue for worker in self._workers for queue in worker.queues]
        excluded = [queue for worker in self._workers for queue in worker.excluded]
        self.queues = list(dict.fromkeys([*named, *queues, *excluded]))
        self.processors: dict[str, dict[str, Any]] = {}
        self.of_workers: list[str] = []
        """The processor of each worker."""
        for worker in self._workers:
            self.of_workers.append(name := self._name(worker))
            self._add(name, _keys_of_worker(conf, worker.options))
        for queue in self.queues:
            self.sockets_of(queue)

    def _name(self, worker: Command) -> str:
        """Return the name that Celery gives a worker if it is free, or else that of a queue."""
        own = [queue for queue in self.queues if self._worker_for(queue) is worker]
        if not own:
            raise LookupError(
                "one worker has only the queues of others; leave its command line out, "
                "and add its concurrency to theirs"
            )
        others = {name_of(queue) for queue in self.queues if queue not in own}
        taken = {*others, *self.of_workers, BEAT_PROCESSOR}
        given = name_of(worker.options.get("hostname", _USUAL_NAME).partition("@")[0])
        is_ambiguous = given == _USUAL_NAME and self._workers[1:] and _USUAL_NAME not in own
        for name in map(name_of, own if is_ambiguous else [given, *own]):
            if name not in taken:
                return name
        raise LookupError(f"two workers are named {given}; change --hostname of one")

    def _worker_for(self, queue: str) -> Command | None:
        return None if queue == BEAT_PROCESSOR else worker_for(queue, self._workers)

    def _is_excluded(self, queue: str) -> bool:
        is_named = any(worker.excludes(queue) for worker in self._workers)
        return is_named and not self._worker_for(queue)

    def _add(self, name: str, keys: dict[str, Any]) -> dict[str, Any]:
        new = {**keys, "sockets": {OTHER_TASKS: {"task": OTHER_TASKS}}}
        return self.processors.setdefault(name, new)

    def processor_of(self, queue: str) -> str:
        """Return the name of the processor that runs a queue."""
        worker = self._worker_for(queue)
        return self.of_workers[self._workers.index(worker)] if worker else name_of(queue)

    def keys_of(self, queue: str) -> dict[str, str]:
        """Return the keys that the sockets of a queue need."""
        return {"celery_queue": queue} if self._worker_for(queue) else {}

    def limits_of(self, queue: str) -> dict[str, Any]:
        """Return the keys with which the calls of a queue expire as its messages would."""
        seconds = self._lifetimes.get(queue)
        return {"queue": {"ttl": seconds}} if seconds else {}

    def sockets_of(self, queue: str) -> dict[str, Any]:
        """Return the sockets of the processor of a queue, which is added if it is new."""
        name = self.processor_of(queue)
        keys = _BEAT_KEYS if queue == BEAT_PROCESSOR else _keys_of_queue(self._conf)
        if self._is_excluded(queue):
            keys = {**keys, "concurrency": 0}
        sockets: dict[str, Any] = self._add(name, keys)["sockets"]
        other = OTHER_TASKS if name == name_of(queue) else name_in_queue(OTHER_TASKS, queue)
        sockets[other] = {"task": OTHER_TASKS, **self.keys_of(queue), **self.limits_of(queue)}
        return sockets

    def remarks(self, routed: Collection[str]) -> list[str]:
        """Return what becomes of the queues without one worker; tasks go to those in `routed`."""
        remarks: list[str] = [
            Harmless(f"only {self.processor_of(queue)} runs the queue {queue}")
            for queue in self.queues
            if sum(queue in worker.queues for worker in self._workers) > 1
        ]

        excluded = list(filter(self._is_excluded, self.queues))
        if excluded:
            remarks.append(
                f"no worker takes {', '.join(excluded)} (-X), so tasks wait there: "
                "to run them, give --celery the command line of their worker too"
            )

        left = [
            queue for queue in self.queues if not (self._worker_for(queue) or queue in excluded)
        ]
        if self._workers and left:
            text = (
                f"-Q omits {', '.join(left)}, but tasks run there, in a further processor for each "
                "queue: add the queue to -Q, or to -X to let its tasks wait"
            )
            remarks.append(text if any(queue in routed for queue in left) else Harmless(text))

        return remarks


def _keys_of_queue(conf: Any) -> dict[str, Any]:
    """Return the keys with which tasks share a process, if they do so in Celery's pool."""
    is_shared = kind_of_pool(conf.worker_pool) in SHARING
    calls = int(conf.worker_concurrency or 0)
    return {"calls_per_executor": calls} if is_shared and calls > 1 else {}


def _keys_of_worker(conf: Any, options: dict[str, Any]) -> dict[str, Any]:
    """Return the keys for the pool of a worker; without `concurrency`, the default applies."""
    pool = kind_of_pool(options.get("pool", conf.worker_pool))
    concurrency = int(options.get("concurrency") or conf.worker_concurrency or 0)
    most, least = options.get("autoscale") or (0, 0)
    if pool == "solo":
        return {"concurrency": 1}
    if pool in SHARING:
        calls = most or concurrency or os.cpu_count() or 1
        return {"concurrency": calls, "calls_per_executor": calls}
    if most:
        return {"concurrency": least, "scale": {"min": least, "max": most, "queue": 1}}
    return {"concurrency": concurrency} if concurrency else {}

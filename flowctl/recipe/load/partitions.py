"""Checks of `limit`, `fair` and `debounce`.

These keys can divide the calls of a socket into partitions, by a field of their input.
"""

from collections.abc import Iterator, Sequence

from flowctl.model.addresses import socket_name
from flowctl.model.networks.flow import ProcessorSpec, SocketSpec, Track
from flowctl.model.networks.limits import PartitionLimit, QueueLimits, RateScope
from flowctl.recipe.syntax.diagnostics import Notes

ON_CANVAS = "has no effect on a canvas, whose call ends when its first steps are sent"
"""Release 0.5.0 accepted such a limit, so stored networks may have it."""
_Problem = tuple[str, str, str]
"""The key, the message and the remedy."""


def check_partitions(processors: Sequence[ProcessorSpec], notes: Notes) -> None:
    """Report limits that would have no effect, or contradict each other."""
    named: dict[str, tuple[str, PartitionLimit]] = {}
    for processor in processors:
        for socket in processor.sockets:
            if not socket.has_partitions:
                continue

            problems = list(_problems(processor, socket))
            if (limit := socket.limit) and limit.name:
                name = socket_name(processor.name, socket.name)
                other, first = named.setdefault(limit.name, (name, limit))
                if (limit.concurrency, limit.rate) != (first.concurrency, first.rate):
                    message = f'the limit "{limit.name}" has another concurrency or rate in {other}'
                    problems.append(("limit", message, "write the same in both, or rename one"))

            for key, message, remedy in problems:
                path = f"processors.{processor.name}.sockets.{socket.name}.{key}"
                if not notes.has(path):
                    notes.add(path, message, remedy)


def _problems(owner: ProcessorSpec, socket: SocketSpec) -> Iterator[_Problem]:
    limit = socket.limit
    debounce = socket.debounce

    if limit and not (limit.concurrency or limit.rate):
        yield "limit", "a limit requires `concurrency` or `rate`", "add `concurrency: 1`"
    if limit and limit.rate and limit.rate.scope is RateScope.WORKER:
        yield "limit.rate.scope", "a limit applies to all workers together", "remove `scope`"
    if limit and limit.concurrency and owner.canvas:
        yield "limit.concurrency", ON_CANVAS, "limit the sockets of its steps"
    if limit and limit.covers_composition:
        yield from _cover_problems(owner, limit)

    if debounce and debounce.longest < debounce.wait:
        yield "debounce.max", "is shorter than `wait`", ""
    if debounce and owner.track is not Track.ALL:
        message = f"superseded calls refer to a result, but {owner.name} has track: {owner.track}"
        yield "debounce", message, "write `track: all`"
    if socket.queue != QueueLimits():
        message = "has no effect with `limit`, `fair` or `debounce`: calls wait in the database"
        yield "queue", message, "remove it; to let calls expire, send them with `expires`"


def _cover_problems(owner: ProcessorSpec, limit: PartitionLimit) -> Iterator[_Problem]:
    if not owner.may_return_compositions:
        yield "limit.covers", "only a task of an App can return a composition", "remove it"
    if limit.rate:
        message = "a limit that covers a composition has no rate"
        yield "limit.rate", message, "write `concurrency` here, and `rate` as a key of the task"

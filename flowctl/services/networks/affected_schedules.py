"""Finds the run-time schedules that a change strands, or whose arguments no longer fit."""

from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import one_line, plural, printable
from flowctl.errors import StateDenied
from flowctl.model.addresses import QueueName, SocketName, socket_of
from flowctl.model.calls.canvas import Step
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.networks.flow import Argument, SocketSpec
from flowctl.model.networks.stored_schedules import ScheduleFilter
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.changes.renames import moves
from flowctl.services.control import Control
lazy from flowctl.services.networks import waiting_values

_PAGE = 1_000
_REASON = 200
"""Characters of the example in a warning."""


def stranded_by(control: Control, changes: Changes) -> Iterator[tuple[QueueName, str]]:
    """Yield the queue of each removed socket that has run-time schedules, with a sentence."""
    removed = {change.name for change in changes.of("socket", "remove")} - moves(changes).keys()
    if not removed:
        return
    for queue in control.store.schedules.sockets(changes.network):
        if (name := socket_of(queue)) in removed:
            count = control.store.schedules.count(ScheduleFilter(socket=queue))
            verb = "calls" if count == 1 else "call"
            yield queue, f"{plural(count, 'run-time schedule')} {verb} {name}"


def check_periods(control: Control, changes: Changes) -> None:
    """Refuse a `period` while older daemons run: they would call the task without it."""
    sockets = (change.after for change in changes.changes)
    if any(isinstance(socket, SocketSpec) and socket.has_period for socket in sockets):
        control.store.fleet.refuse_older_daemons("`period`")


def deletion_warnings(control: Control, network: str) -> Iterator[str]:
    """Yield a warning if a new network takes the name of a deleted one that left schedules."""
    if count := control.store.schedules.count(ScheduleFilter(network=network)):
        yield (
            f"this deletes {plural(count, 'run-time schedule')} of the deleted app {network};"
            " to keep them, return that app with `flowctl undo` first"
        )


def misfit_warning(
    control: Control, queue: QueueName, parameters: Sequence[Argument], *, hides_input: bool
) -> str:
    """Return the warning for a socket with new parameters; empty if all its schedules fit."""
    name = socket_of(queue)
    count, example = 0, ""

    try:
        for key, reason in _misfits(control, queue, parameters):
            count += 1
            example = example or f"{key}: {'its inputs are hidden' if hides_input else reason}"
    except StateDenied:
        return (
            f"the parameters of {name} change, and this account may not read whether the arguments"
            " of its run-time schedules fit them"
        )

    if not count:
        return ""
    return (
        f"{name} no longer fits the arguments of {plural(count, 'run-time schedule')}"
        f" ({printable(one_line(example, _REASON))}); each of their calls fails as `schema`."
        " Accept the former arguments until you have saved these schedules again"
    )


def _misfits(
    control: Control, queue: QueueName, parameters: Sequence[Argument]
) -> Iterator[tuple[str, str]]:
    """Yield the key of each schedule whose arguments do not fit, with the reason."""
    after = ""
    while page := control.store.schedules.payloads(queue, after, _PAGE):
        for key, payload in page:
            step = Step(socket=SocketName(""), args=payload, content_type=ARGUMENTS)
            if reason := waiting_values.bound_misfit(step, parameters):
                yield key, reason
        after = page[-1][0]

"""Pause and resume single sockets, while the others of their processors continue."""

from collections.abc import Callable, Iterator, Sequence

from flowctl.base.text.formatting import first_of
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import Difference, Entry
from flowctl.model.networks.flow import Socket
from flowctl.model.states import Desired
from flowctl.portable.celery.names import OTHER_TASKS
from flowctl.services.control import Control
lazy from flowctl.services import change_log, waiting
lazy from flowctl.services.cluster import health

KIND = "pause"
"""The kind of the differences in the change log."""


def request(control: Control, socket: Socket, desired: Desired) -> Socket:
    """Request that a socket is running or paused, and return it.

    Raises:
        Refused: another person locked its processor.
    """
    control.refuse_readonly()
    control.may_write(Right.OPERATE, socket.network)
    verb = "pause" if desired is Desired.PAUSED else "resume"
    command = f"flowctl {verb} {socket.address}"

    def work() -> tuple[Socket, Entry | None]:
        before = requested_status(control.store.flows.socket(socket.name, socket.network))
        changed = write(control, socket.network, socket.name, desired)
        if before is desired or control.author is None:
            return changed, None
        difference = Difference(kind=KIND, name=socket.name, before=before, after=desired)
        return changed, change_log.entry_of(control, verb, command, socket.network, (difference,))

    return control.store.journal.keep(work)


def write(control: Control, network: str, name: str, desired: Desired) -> Socket:
    """Pause or resume a socket, in the transaction that writes the entry of the change log."""
    return control.store.flows.pause_socket(network, name, paused=desired is Desired.PAUSED)


def requested_status(socket: Socket) -> Desired:
    """Return whether a socket is to be running or paused."""
    return Desired.PAUSED if socket.paused else Desired.RUNNING


def describe(control: Control, socket: Socket) -> str:
    """Return the state of a socket that was paused or resumed, in a sentence."""
    if socket.paused:
        waits = "its schedule and its calls wait" if socket.spec.schedule else "its calls wait"
        sentence = f"{socket.name} is paused: {waits}, running ones finish"
        return "; ".join([sentence, *_other_ways(control, socket)])
    if reason := health.unserved_reason(control, socket.network, socket.processor):
        return f"{socket.name} is resumed, but {reason}"
    return f"{socket.name} is resumed"


def _other_ways(control: Control, socket: Socket) -> Iterator[str]:
    """Yield where the function of a paused socket can still run."""
    others = [other for other in control.store.flows.sockets(socket.network) if not other.paused]
    siblings = [other for other in others if other.processor == socket.processor]
    if same := [
        other.name for other in siblings if other.spec.task and other.spec.task == socket.spec.task
    ]:
        yield f"its function still runs in {first_of(same)}"
    general = [
        other for other in others if other.spec.task == OTHER_TASKS and other not in siblings
    ]
    if general and any(other.spec.task == OTHER_TASKS for other in siblings):
        yield (
            "if sent to another queue, it still runs in "
            f"{first_of([other.name for other in general])}"
        )


def await_workers(
    control: Control, sockets: Sequence[Socket], timeout: float, on_change: Callable[[str], None]
) -> str:
    """Wait until the running workers of these sockets have read which ones are paused.

    Raises:
        TimedOut: the time is up.
    """

    def look() -> waiting.ConditionState:
        for socket in sockets:
            if control.store.worker_reports.with_old_plugs(socket.network, [socket.processor]):
                sentence = f"the workers of {socket.processor} have not read the change yet"
                return waiting.ConditionState(False, sentence)
        return waiting.ConditionState(True, "all workers have read the change")

    return waiting.until(look, control.clock, timeout=timeout, on_change=on_change)

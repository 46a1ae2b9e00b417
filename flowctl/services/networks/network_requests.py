"""Start, stop, pause, resume and restart all processors of a network, as one change."""

from dataclasses import dataclass

from msgspec.structs import replace

from flowctl.base.text.formatting import plural
from flowctl.errors import Refused
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.words import words_for
from flowctl.model.states import Desired, may_request
from flowctl.services.control import Control
from flowctl.services.sources.latest_commits import restart_with_latest
lazy from flowctl.services import change_log

_DESIRED = {
    "start": Desired.RUNNING,
    "resume": Desired.RUNNING,
    "pause": Desired.PAUSED,
    "stop": Desired.STOPPED,
}


@dataclass(frozen=True)
class Requested:
    """What a request for a whole network applied to."""

    processors: list[Processor]
    left: list[Processor]
    """Those that it does not fit, such as stopped ones that cannot be paused."""

    def sentence(self, network: str, verb: str) -> str:
        """Return what was requested for how many processors, and which were left as they are."""
        noun = words_for(processor.spec for processor in (*self.processors, *self.left)).network
        count = plural(len(self.processors), "processor")
        message = f"{noun} {network}: {verb} requested for {count}"
        paused = [name for processor in self.processors for name in processor.paused_sockets]
        if paused and verb in ("start", "resume"):
            message += f"; still paused: {', '.join(paused)}"
        return f"{message}; unchanged: {_with_states(self.left)}" if self.left else message


def request(control: Control, network: str, verb: str) -> Requested:
    """Start, resume, pause or stop the processors of a network that the request fits.

    Only running processors are paused, only paused ones are resumed, and disabled ones are not
    started.

    Raises:
        NotFound: there is no such network.
        Refused: it fits none of its processors.
    """
    members = _members(control, network)
    desired = _DESIRED[verb]
    fitting = [processor for processor in members if _fits(processor, verb)]
    left = [processor for processor in members if processor not in fitting]
    if not fitting:
        noun = words_for(processor.spec for processor in members).network
        raise Refused(
            f"cannot {verb} {noun} {network}: {_with_states(left)}",
            remedy=f"flowctl start {noun} {network}",
        )

    names = [processor.name for processor in fitting]
    flows = control.store.flows
    changed = change_log.record_network_change(
        control,
        network,
        "start" if verb == "resume" else verb,
        f"flowctl {verb} network {network}",
        lambda: flows.request_all(network, names, desired),
        changes=names,
    )
    return Requested(changed, left)


def _fits(processor: Processor, verb: str) -> bool:
    present = processor.requested_status
    if verb in ("start", "resume") and not processor.spec.enabled:
        return False
    if verb == "resume" and present is Desired.STOPPED:
        return False
    return may_request(present, _DESIRED[verb])


def _with_states(processors: list[Processor]) -> str:
    """Return the names of processors, each with the reason why a request does not fit it."""
    return ", ".join(
        f"{processor.name} ({processor.requested_status if processor.spec.enabled else 'disabled'})"
        for processor in processors
    )


def restart(control: Control, network: str) -> Requested:
    """Replace the workers of all processors of a network; running calls finish first.

    Raises:
        NotFound: there is no such network.
        Refused: it has no processors.
    """
    members = _members(control, network)
    command = f"flowctl restart network {network}"

    def work() -> tuple[list[Processor], Entry | None]:
        done = [control.store.flows.restart(network, processor.name) for processor in members]
        if control.author is None:
            return done, None
        entry = change_log.entry_of(control, "restart", command, network)
        objects = tuple(f"processor/{processor.name}" for processor in done)
        result = f"new workers for {plural(len(done), 'processor')}"
        return done, replace(entry, objects=objects, result=result)

    return Requested(
        restart_with_latest(control, members, command, lambda: control.store.journal.keep(work)), []
    )


def _members(control: Control, network: str) -> list[Processor]:
    """Return the processors of a network that are not being removed.

    Raises:
        NotFound: there is no such network.
        Refused: it has no processors.
    """
    control.refuse_readonly()
    control.store.flows.network(network)
    control.may_write(Right.OPERATE, network)
    members = control.store.flows.processors(network)
    members = [
        processor for processor in members if processor.requested_status is not Desired.REMOVED
    ]
    if not members:
        raise Refused(f"{network} has no processors that can be changed")
    return members

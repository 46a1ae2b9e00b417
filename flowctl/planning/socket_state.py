"""Whether a socket runs its calls, and why not.

`find_obstacles` is the one answer. Commands, graphs, alerts and the scheduler select reasons by
their traits, through the groups below, and never name a single one. So a new member of `Reason`
reaches all of them.
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto

from msgspec import Struct

from flowctl.model.addresses import address_of, socket_name
from flowctl.model.cluster.findings import Finding
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.limits import Rate
from flowctl.model.states import HALTED, Desired, ProcessorStatus
lazy from flowctl.planning import findings


class Effect(Enum):
    """What a reason does to a socket. A user chose the first three, so they cause no stall."""

    STOP = auto()  # it has no workers; no schedule fires, and autoscaling rests
    PAUSE = auto()  # the same, but workers stay; held calls wait for the end of the pause
    HOLD = auto()  # calls wait, and cause no scaling; schedules still add calls
    FAULT = auto()  # it should run, but has fewer executors than it should, or none
    DELAY = auto()  # it runs, and more concurrency would not make it faster


class Traits(Struct, frozen=True, kw_only=True):
    """All that readers know about a reason."""

    check: Callable[[Processor, str], Finding | None]
    """Returns its words and remedy if it applies to a socket; an empty name means the processor."""
    effect: Effect
    labels: tuple[str, ...]
    """Its words on cards and in tables, the longest first; the last one can follow "it is"."""
    is_of_socket: bool = False
    """Whether it concerns one socket, while the others of the processor continue."""
    is_in_status: bool = False
    """Whether the status of the processor reflects it, so that it needs no separate mention."""
    ends_on_resume: bool = False
    """Whether `flowctl resume` ends it."""


def _check_socket_paused(processor: Processor, socket: str) -> Finding | None:
    if socket not in processor.paused_sockets:
        return None
    remedy = f"flowctl resume {address_of(processor.network, socket)}"
    return findings.about(processor, f"{socket} is paused on request", remedy)


def _check_disabled(processor: Processor, _socket: str) -> Finding | None:
    if processor.spec.enabled:
        return None
    text = f"{processor.name} is disabled (`enabled: false`)"
    return findings.about(processor, text, "change the recipe and apply it")


def _check_stopped(processor: Processor, _socket: str) -> Finding | None:
    return _describe_request(processor) if processor.requested_status in HALTED else None


def _check_processor_paused(processor: Processor, _socket: str) -> Finding | None:
    return _describe_request(processor) if processor.requested_status is Desired.PAUSED else None


def _describe_request(processor: Processor) -> Finding | None:
    if not processor.spec.enabled:
        return None  # `flowctl start` would be refused
    text = f"{processor.name} is {processor.requested_status} on request"
    return findings.about(processor, text, f"flowctl start {processor.name}")


def _check_gate_closed(processor: Processor, _socket: str) -> Finding | None:
    if not processor.closed:
        return None
    name = processor.name
    return findings.about(processor, f"gate {name} is closed", f"flowctl gate open {name}")


def _check_scaled_to_zero(processor: Processor, _socket: str) -> Finding | None:
    if processor.spec.concurrency or processor.spec.scale:
        return None
    text = f"{processor.name} is scaled to concurrency 0"
    return findings.about(processor, text, f"flowctl scale {processor.name}=1")


def _check_in_error(processor: Processor, _socket: str) -> Finding | None:
    state = findings.undesired_state(processor)
    return state if state and state.is_failure else None


def _check_not_ready(processor: Processor, _socket: str) -> Finding | None:
    state = findings.undesired_state(processor)
    return state if state and not state.is_failure else None


def _check_rate_limited(processor: Processor, socket: str) -> Finding | None:
    """Find the rate limit of a socket, or else of its processor; without a name, of any socket."""
    rates: dict[str, Rate] = {
        socket_name(processor.name, spec.name): spec.rate
        for spec in processor.spec.sockets
        if spec.rate
    }
    name = socket if socket in rates else processor.name
    if not (socket or processor.spec.rate):
        name = next(iter(rates), name)
    rate = rates.get(name, processor.spec.rate)
    if rate is None:
        return None
    text = f"the rate limit of {name} allows {rate.text}"
    return findings.about(processor, text, "raise `rate` in its recipe and apply it")


class Reason(Enum):
    """Why a socket runs no calls, or fewer than arrive; the first that applies is the main one."""

    SOCKET_PAUSED = Traits(
        check=_check_socket_paused,
        effect=Effect.PAUSE,
        labels=("paused",),
        is_of_socket=True,
        ends_on_resume=True,
    )
    DISABLED = Traits(
        check=_check_disabled,
        effect=Effect.STOP,
        labels=("disabled",),
        is_in_status=True,
    )
    STOPPED = Traits(
        check=_check_stopped,
        effect=Effect.STOP,
        labels=("stopped",),
        is_in_status=True,
        ends_on_resume=True,
    )
    PROCESSOR_PAUSED = Traits(
        check=_check_processor_paused,
        effect=Effect.PAUSE,
        labels=("paused",),
        is_in_status=True,
        ends_on_resume=True,
    )
    GATE_CLOSED = Traits(
        check=_check_gate_closed,
        effect=Effect.HOLD,
        labels=("gate closed", "closed"),
    )
    SCALED_TO_ZERO = Traits(
        check=_check_scaled_to_zero,
        effect=Effect.HOLD,
        labels=("scaled to 0",),
        is_in_status=True,
    )
    IN_ERROR = Traits(
        check=_check_in_error,
        effect=Effect.FAULT,
        labels=("in error",),
        is_in_status=True,
    )
    NOT_READY = Traits(
        check=_check_not_ready,
        effect=Effect.FAULT,
        labels=("not ready",),
        is_in_status=True,
    )
    RATE_LIMITED = Traits(
        check=_check_rate_limited,
        effect=Effect.DELAY,
        labels=("limited",),
    )

    def __init__(self, traits: Traits) -> None:
        self.traits = traits


def _with_effect(*effects: Effect) -> tuple[Reason, ...]:
    return tuple(reason for reason in Reason if reason.traits.effect in effects)


ALL = tuple(Reason)
STOPS = _with_effect(Effect.STOP)
PAUSES = _with_effect(Effect.PAUSE)
FAULTS = _with_effect(Effect.FAULT)
DELAYS = _with_effect(Effect.DELAY)
SUSPENSIONS = _with_effect(Effect.STOP, Effect.PAUSE)
"""The reasons for which schedules and autoscaling rest."""
REQUESTS = _with_effect(Effect.STOP, Effect.PAUSE, Effect.HOLD)
"""The reasons that a user chose: calls wait until a user acts again."""
BLOCKS = REQUESTS + FAULTS
"""The reasons for which calls do not start, although they would be allowed to."""
BESIDE_STATUS = tuple(reason for reason in REQUESTS if not reason.traits.is_in_status)
"""The requests that leave the status of the processor as it is."""
_OF_SOCKETS = tuple(reason for reason in REQUESTS if reason.traits.is_of_socket)


class Obstacle(Struct, frozen=True):
    """A reason that applies, with its words and remedy."""

    reason: Reason
    finding: Finding

    @property
    def traits(self) -> Traits:
        """The traits of its reason."""
        return self.reason.traits

    @property
    def label(self) -> str:
        """Its shortest words."""
        return self.reason.traits.labels[-1]


def find_obstacles(
    processor: Processor, socket: str = "", *, among: Sequence[Reason] = ALL
) -> list[Obstacle]:
    """Return why a socket does not run its calls as they arrive, the main reason first.

    `socket` is `processor.socket`; without it, the result concerns the whole processor. Only
    `FAULTS` depend on the observed state, which may be out of date in a stored processor.
    """
    return [
        Obstacle(reason, finding)
        for reason in among
        if (finding := reason.traits.check(processor, socket))
    ]


def main_obstacle(
    processor: Processor, socket: str = "", *, among: Sequence[Reason] = ALL
) -> Obstacle | None:
    """Return the first result of `find_obstacles`, if there is one."""
    obstacles = find_obstacles(processor, socket, among=among)
    return obstacles[0] if obstacles else None


def held_sockets(processor: Processor) -> dict[str, Obstacle]:
    """Return the sockets that a user holds back apart from their processor, by name."""
    held: dict[str, Obstacle] = {}
    for socket in processor.spec.sockets:
        name = socket_name(processor.name, socket.name)
        if obstacle := main_obstacle(processor, name, among=_OF_SOCKETS):
            held[name] = obstacle
    return held


def should_run(processor: Processor, socket: str = "") -> bool:
    """Return whether a socket, or a processor, is neither stopped nor paused."""
    return not find_obstacles(processor, socket, among=SUSPENSIONS)


def is_held(processor: Processor, socket: str = "") -> bool:
    """Return whether a user keeps the calls of a socket, or of a processor, from starting."""
    return bool(find_obstacles(processor, socket, among=REQUESTS))


def takes_messages(processor: Processor, socket: str = "") -> bool:
    """Return whether workers now receive the messages of a socket, or of a processor."""
    return processor.status is ProcessorStatus.RUNNING and not is_held(processor, socket)

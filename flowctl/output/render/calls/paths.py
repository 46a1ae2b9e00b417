"""The path of one run through its network: running time per processor, waiting time per plug.

The cockpit shows these times on the boxes and lines of its graph.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from flowctl.base.text.formatting import duration, one_line, plural, printable
from flowctl.base.text.short_numbers import amount
from flowctl.model.addresses import SocketName, has_socket, processor_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.runs import AlikeCalls, OpenCalls, RunStatus
from flowctl.model.states import CallStatus
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.call_tables import failure_text
from flowctl.output.render.calls.traces import send_times, wait


class State(Enum):
    """What has become of a call, in the order of the attention that it needs."""

    FAILED = auto()
    APPROVAL = auto()
    RETRYING = auto()
    EVENT = auto()
    KEPT = auto()
    HELD = auto()
    RUNNING = auto()
    QUEUED = auto()
    DELAYED = auto()
    JOIN = auto()
    GATHER = auto()
    CAUGHT = auto()
    PARTIAL = auto()
    CANCELLED = auto()
    COMPOSING = auto()
    DONE = auto()
    SUPERSEDED = auto()
    JOINED = auto()


_WORDS = {
    State.FAILED: ("✗", Tone.BAD, ("failed",)),
    State.APPROVAL: ("◌", Tone.WAITING, ("waiting for a person", "to decide")),
    State.RETRYING: ("↻", Tone.WARN, ("retrying", "retry")),
    State.EVENT: ("◌", Tone.WAITING, ("waiting for an event", "event")),
    State.KEPT: ("◌", Tone.WAITING, ("kept for a step", "kept")),
    State.HELD: ("◌", Tone.WAITING, ("held",)),
    State.RUNNING: ("●", Tone.WARN, ("running", "run")),
    State.QUEUED: ("◇", Tone.WAITING, ("waiting", "wait")),
    State.DELAYED: ("◇", Tone.WAITING, ("delayed", "later")),
    State.JOIN: ("◌", Tone.WAITING, ("incomplete join", "in join")),
    State.GATHER: ("◌", Tone.WAITING, ("gathered so far", "gathered")),
    State.CAUGHT: ("✗", Tone.WARN, ("failed, caught", "caught")),
    State.PARTIAL: ("◌", Tone.WARN, ("partial",)),
    State.CANCELLED: ("■", Tone.WARN, ("cancelled",)),
    State.COMPOSING: ("◇", Tone.IN, ("waiting for steps", "in progress", "open")),
    State.DONE: ("✓", Tone.GOOD, ("done",)),
    State.SUPERSEDED: ("■", Tone.DIM, ("superseded",)),
    State.JOINED: ("✓", Tone.GOOD, ("joined",)),
}
"""The sign, the tone and the wordings of each state, the longest first."""
_OF_RECORD = {
    CallStatus.FAILED: State.FAILED,
    CallStatus.RETRYING: State.RETRYING,
    CallStatus.RUNNING: State.RUNNING,
    CallStatus.RECEIVED: State.QUEUED,
    CallStatus.QUEUED: State.QUEUED,
    CallStatus.WAITING: State.JOIN,
    CallStatus.CANCELLED: State.CANCELLED,
    CallStatus.FINISHED: State.DONE,
    CallStatus.SUPERSEDED: State.SUPERSEDED,
    CallStatus.JOINED: State.JOINED,
}
_OF_RUN = {
    RunStatus.RUNNING: State.RUNNING,
    RunStatus.RETRYING: State.RETRYING,
    RunStatus.APPROVAL: State.APPROVAL,
    RunStatus.EVENT: State.EVENT,
    RunStatus.KEPT: State.KEPT,
    RunStatus.JOIN: State.JOIN,
    RunStatus.HELD: State.HELD,
    RunStatus.DELAYED: State.DELAYED,
    RunStatus.QUEUED: State.QUEUED,
}
_OPEN = (*_OF_RUN.values(), State.GATHER)
_OF_WHOLE = (State.JOIN, State.PARTIAL)
"""These describe a join or gather, however many values it has."""
_TIMED = (State.FAILED, State.DONE)


@dataclass(slots=True)
class Hop:
    """A processor, socket or line on the path, with its calls of the run."""

    name: str
    is_plug: bool
    """Whether it is a line."""
    calls: int = 0
    """0 for a line whose calls were not counted."""
    states: Counter[State] = field(default_factory=Counter)
    """The numbers of the calls of a card."""
    seconds: float | None = None
    """The total running time, or the longest wait; None if unknown."""
    call: str = ""
    """The ID of the call that needs most attention; of several, the one that took longest."""
    failure: str = ""
    """That of its first failed call, or else of the first one that was caught."""
    _rank: tuple[int, float] = (len(State) + 1, 0.0)

    @property
    def failed(self) -> int:
        """Its failed calls, without those that are caught or only fail with a step."""
        return self.states[State.FAILED]

    @property
    def state(self) -> State:
        """That of the calls that need most attention."""
        return next((state for state in State if self.states[state]), State.DONE)

    @property
    def needs_attention(self) -> bool:
        """Whether one of its own calls has not ended well."""
        return self.state.value < State.COMPOSING.value

    def notes(self) -> Iterator[list[Span]]:
        """Yield its lines on the graph, the most important first; each in several wordings."""
        took = duration(self.seconds) if self.seconds is not None else ""
        if self.is_plug:
            count = amount(self.calls) if self.calls > 1 or (self.calls and not took) else ""
            both = ", ".join(filter(None, (count, took and f"{took} wait")))
            yield [Span(text, Tone.WAITING if took else Tone.IN) for text in (both, count or took)]
            return
        first, *others = (state for state in State if self.states[state])
        yield self._wordings(first, took if self.calls == 1 and first in _TIMED else "")
        if self.failure and first in (State.FAILED, State.CAUGHT):
            yield [Span(self.failure, _WORDS[first][1])]
        yield from (self._wordings(state) for state in others if state is not State.JOINED)
        if self.calls > 1 and took:
            yield [Span(text, Tone.DIM) for text in (f"{took} in total", took)]

    def _wordings(self, state: State, took: str = "") -> list[Span]:
        sign, tone, nouns = _WORDS[state]
        number = amount(self.states[state])
        if state in (State.APPROVAL, State.GATHER) or (self.calls > 1 and state not in _OF_WHOLE):
            texts = [*(f"{sign} {number} {noun}" for noun in nouns), f"{sign} {number}"]
        else:
            texts = [*(f"{sign} {noun}" for noun in nouns), sign]
        timed = [f"{texts[0]} in {took}"] if took else []
        return [Span(text, tone) for text in (*timed, *texts)]

    @property
    def brief(self) -> Span:
        """Its first line on the graph, in the longest wording."""
        return next(self.notes())[0]

    @property
    def summary(self) -> str:
        """A description for the header."""
        took = duration(self.seconds) if self.seconds is not None else ""
        if self.is_plug and not self.calls:
            return "not counted in so large a run"
        if self.is_plug:
            at_most = " at most" if self.calls > 1 else ""
            return plural(self.calls, "message") + (took and f", waited {took}{at_most}")
        counts = (
            f"{self.states[state]:,} {_WORDS[state][2][0]}"
            for state in State
            if self.states[state] and state.value < State.DONE.value
        )
        ran = [f"ran {took}{' in total' if self.calls > 1 else ''}"] if took else []
        return ", ".join([plural(self.calls, "call"), *counts, *ran])

    def add(self, call: Call, state: State, seconds: float | None, number: int = 1) -> None:
        """Count a call, or a `number` of calls like it, which took or waited these seconds."""
        # A value that another call has used is not a call of the function.
        if self.is_plug or state is not State.JOINED:
            self.calls += number
        self.states[state] += number
        if seconds is not None:
            before = self.seconds or 0.0
            self.seconds = max(before, seconds) if self.is_plug else before + seconds
        has_failure = state in (State.FAILED, State.CAUGHT)
        if self._select(call.id, state, 0.0 if has_failure else seconds or 0.0) and has_failure:
            text = failure_text(call).removeprefix("caught: ")
            self.failure = "" if self.is_plug else printable(one_line(text))

    def replace_open(self, waits: Iterable[tuple[State, OpenCalls]]) -> None:
        """Take the open calls from the state of the run, which also has those without a record."""
        for state in _OPEN:
            self.calls -= self.states.pop(state, 0)
        for state, calls in waits:
            self.states[state] += calls.count
            self.calls += calls.count
            self._select(calls.call, state, 0.0)

    def _select(self, call_id: str, state: State, seconds: float) -> bool:
        """Let a call stand for the hop if it needs more attention than the present one."""
        rank = state.value, -seconds
        if rank >= self._rank:
            return False
        self._rank = rank
        self.call = call_id
        return True


def hops(
    calls: Sequence[Call],
    *,
    sockets: bool,
    waits: Mapping[SocketName, Sequence[OpenCalls]] = frozendict(),
    gathers: Collection[str] = (),
    groups: Mapping[str, AlikeCalls] = frozendict(),
) -> list[Hop]:
    """Return the hops of a run in the order of time: of processors, or of sockets.

    `waits` are the open calls of the run, and `gathers` the sockets that gather values. A call in
    `groups` stands for its group.
    """
    card: Callable[[SocketName], str] = str if sockets else processor_of
    path: dict[tuple[str, bool], Hop] = {}

    def hop(name: str, *, is_plug: bool = False) -> Hop:
        return path.get((name, is_plug)) or path.setdefault((name, is_plug), Hop(name, is_plug))

    sent = send_times(calls)
    for call in sorted(calls, key=_moment):
        state = _state(call)
        if state is State.JOIN and call.socket in gathers:
            state = State.GATHER
        alike = groups.get(call.id) or AlikeCalls(1, call.duration, wait(call, sent.get(call.id)))
        if call.plug:
            hop(call.plug, is_plug=True).add(call, state, alike.longest_wait, alike.number)
        # A pattern lasts as long as its steps, which have their own times.
        seconds = alike.seconds if has_socket(call.socket) else None
        hop(card(call.socket)).add(call, state, seconds, alike.number)
    open_calls = defaultdict[str, list[tuple[State, OpenCalls]]](list)
    for socket, at_socket in waits.items():
        states = _OF_RUN | {RunStatus.JOIN: State.GATHER} if socket in gathers else _OF_RUN
        open_calls[card(socket)] += [(states[group.status], group) for group in at_socket]
    for name, at_card in open_calls.items():
        hop(name).replace_open(at_card)
    return list(path.values())


def _state(call: Call) -> State:
    """Return the state of a call; the path shows a failure only at the step that has raised it."""
    if call.status is CallStatus.FINISHED or call.fails_with_step:
        return State.DONE
    if call.is_caught and not has_socket(call.socket):  # a pattern around such a step
        return State.DONE
    if call.is_caught:
        return State.CAUGHT if call.status is CallStatus.FAILED else State.CANCELLED
    if call.is_omitted:
        return State.PARTIAL
    if call.status is CallStatus.WAITING and call.started_at:
        return State.COMPOSING
    return _OF_RECORD[call.status]


def _moment(call: Call) -> float:
    at = call.started_at or call.received_at or call.sent_at
    return at.timestamp() if at else float("inf")


def whole(path: Iterable[Hop]) -> str:
    """Return the totals of the path."""
    cards = [hop for hop in path if not hop.is_plug]
    states = sum((hop.states for hop in cards), Counter[State]())
    parts = [plural(sum(hop.calls for hop in cards), "call")]
    notable = (state for state in (State.FAILED, State.CAUGHT, State.APPROVAL) if states[state])
    parts += [f"{states[state]:,} {_WORDS[state][2][-1]}" for state in notable]
    if states[State.PARTIAL]:
        parts.append("partial")
    return ", ".join([*parts, f"ran {duration(sum(hop.seconds or 0.0 for hop in cards))}"])

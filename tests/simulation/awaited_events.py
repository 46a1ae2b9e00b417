"""The kind `events`: runs wait for events under a few names, while events, timeouts and cancellations race.

The order in which they meet is open, so no interpreter predicts the results. The laws compare the outcome of each
event with the results of all waits. In the kind `late-daemons`, events are sent during outages of all daemons.
"""

import json
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial, reduce
from operator import or_
from random import Random
from typing import Any

from msgspec import structs

from flowctl import App
from flowctl.client.compositions import canvas_of
from flowctl.client.values import payload
from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import SendOptions
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, cancellations, canvases, outcomes
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from flowctl.services.runs import run_cancellations
from tests.simulation.course import Outcome, Runtime
from tests.simulation.graph import HOME, Cluster, Flow
from tests.simulation.laws import Violation
from tests.simulation.recipes import Document, Layout
from tests.simulation.trial import Trial

_PAID = App(HOME).event("paid", dict, by="name")
_KEEP = 20
RECIPE: Document = {
    "network": HOME,
    "processors": {
        "events": {
            "type": "event",
            "concurrency": 3,
            "sockets": {"paid": {"named_by": "name", "timeout": _KEEP}, "wait_for_paid": {}},
        }
    },
}
_OPERATIONS = (
    *("pause", "backup", "rename_processor", "rename_network"),
    *("delete_processor", "delete_network", "purge"),
)
_TIMES = (0, 0, 10, 10, 20, 30, 40, 60)
"""Few values, so that an arrival often coincides with a timeout."""


@dataclass(frozen=True)
class EventAct:
    """A run that waits once for each of its `timeouts`; without any, an event."""

    number: int
    name: str
    delay: int
    timeouts: tuple[int, ...]
    is_repeated: bool
    cancelled_after: int | None
    """A number of steps."""


@dataclass
class EventFlow(Flow):
    """It has no nodes: its network is `RECIPE`."""

    event_acts: list[EventAct] = field(default_factory=list)
    outages: list[float] = field(default_factory=list)
    """The seconds at which all daemons are killed. With any, each event is sent at its time, and has no delay."""

    def describe(self) -> str:
        """Return its recipe, and its waits and events."""
        recipe = f"network: {HOME}\nprocessors: {json.dumps(RECIPE['processors'])}"
        return "\n".join([recipe, *map(str, self.event_acts), f"outages: {self.outages}"])


def draw_events(seed: int, *, on_workers: bool = False) -> EventFlow:
    """Return a flow without functions. A local one has operations if its seed is odd."""
    random = Random(f"events/{seed}")
    flow = EventFlow(seed)
    names = "abc"[: random.randint(1, 3)]
    for number in range(random.randint(3, 12)):
        is_wait = random.random() < 0.5
        act = EventAct(
            number=number,
            name=random.choice(names),
            delay=random.choice(_TIMES),
            timeouts=tuple(random.choices(_TIMES, k=random.randint(1, 2))) if is_wait else (),
            is_repeated=not is_wait and random.random() < 0.3,
            cancelled_after=random.randrange(40) if random.random() < 0.2 else None,
        )
        flow.event_acts.append(act)
    if on_workers:
        crashes = [random.randrange(12 * len(flow.event_acts)) for _ in range(random.randint(0, 4))]
        flow.cluster = Cluster(
            workers=random.randint(1, 3),
            hides_deliveries=random.random() < 0.5,
            crashes=sorted(crashes),
        )
    elif seed % 2:
        moments = sorted(random.choices(range(6), k=random.randint(1, 3)))
        flow.operations = [(moment, random.choice(_OPERATIONS)) for moment in moments]
    return flow


def draw_late_daemons(seed: int) -> EventFlow:
    """Return a flow on stepped workers whose timeouts pass while daemons are down."""
    random = Random(f"late-daemons/{seed}")
    flow = draw_events(seed, on_workers=True)
    flow.event_acts = [
        replace(act, cancelled_after=None, is_repeated=False) for act in flow.event_acts
    ]
    flow.outages = [random.uniform(1, 9), random.uniform(10, 40)][: random.randint(1, 2)]
    # One wait that begins before the first outage, and an event shortly before or after its timeout.
    number = len(flow.event_acts)
    flow.event_acts += [
        EventAct(number, "z", 0, (15,), is_repeated=False, cancelled_after=None),
        EventAct(number + 1, "z", random.choice((10, 10, 20)), (), False, cancelled_after=None),
    ]
    return flow


class EventTrial(Trial):
    """Sends all waits and events at once, each with its delay, and cancels some at drawn steps."""

    def __init__(self, control: Control, flow: EventFlow, layout: Layout) -> None:
        super().__init__(control, flow, layout)
        self.ids: dict[EventAct, str] = {}
        self.cancelled: set[EventAct] = set()
        self._steps = 0
        self.watchers.append(self._cancel_due)

    def start(self) -> None:
        for act in self.flow.event_acts:
            if act in self.ids:
                continue
            if act.timeouts:
                self.ids[act] = self.start_run(act)
            elif not self.flow.outages:
                self.send_event(act, act.delay)

    def _find(self, target: Any) -> Any:
        return sockets.find(self._control, f"{HOME}/{target.socket}")

    def start_run(self, act: EventAct, replays: str = "") -> str:
        waits = (_PAID.wait(act.name, timeout=timeout) for timeout in act.timeouts)
        composed = canvas_of(self._control, reduce(or_, waits).options(delay=act.delay), self._find)
        begun = canvases.prepare(
            self._control,
            composed.program,
            [payload(None)],
            SendOptions(),
            network=HOME,
            composed=composed,
        )
        [launch] = begun.launches
        launch.call = structs.replace(launch.call, replays=replays)
        canvases.start(self._control, begun)
        return begun.ids()[0]

    def send_event(self, act: EventAct, delay: int) -> None:
        event = payload({"name": act.name, "number": act.number})
        options = SendOptions(delay=delay, key=f"event-{act.number}" if act.is_repeated else "")
        for _ in range(1 + act.is_repeated):
            sent = calls.send(self._control, self._find(_PAID), [event], options)
        self.ids[act] = sent[0]

    def _cancel_due(self) -> bool:
        self._steps += 1
        due = [act for act in self.ids if act.cancelled_after == self._steps]
        for act in due:
            self.cancelled.add(act)
            with suppress(Refused):  # it has ended
                if act.timeouts:
                    run_cancellations.request_open_run(self._control, self.ids[act])
                else:
                    cancellations.request(self._control, self.ids[act])
        return bool(due)


def run(runtime: Runtime, flow: EventFlow) -> Outcome:
    """Run a flow until it rests, and check the laws."""
    trial = EventTrial(runtime.control, flow, runtime.layout)
    runtime.begin([trial])
    trial.start()  # stepped workers begin only with `flow.sends`
    for seconds in flow.outages:
        runtime.after(seconds, runtime.kill_daemons)
    for act in flow.event_acts:
        if flow.outages and not act.timeouts:
            runtime.after(act.delay, partial(trial.send_event, act, 0))
    runtime.come_to_rest([trial])
    violations = list(_Laws(runtime.control, trial).violations())
    if not (violations or flow.operations or flow.outages):
        violations += _replay_violations(runtime, trial)
    if rows := runtime.rows():
        violations.append(Violation("rows are left", str(rows)))
    return Outcome(flow, violations=violations, operations=trial.operations)


def _replay_violations(runtime: Runtime, trial: EventTrial) -> Iterator[Violation]:
    """Replay each run; no event is kept any more, so it must get exactly those of the former run."""
    trial.watchers.clear()
    runs = {run_id: act for act, run_id in trial.ids.items() if act.timeouts}
    replays = {run_id: trial.start_run(act, replays=run_id) for run_id, act in runs.items()}
    runtime.come_to_rest([trial])

    laws = _Laws(runtime.control, trial)
    for old, new in replays.items():
        if laws.received_in(new) != laws.received_in(old):
            yield Violation("a replay has other events", f"{runs[old]}: {laws.received_in(new)}")


class _Laws:
    def __init__(self, control: Control, trial: EventTrial) -> None:
        self._trial = trial
        records = calls.page(control, CallFilter(all_records=True, limit=10_000))[0]
        self._records = {call.id: call for call in records}
        answers = outcomes.outcomes(control, list(self._records))
        self._results = {
            id_: json.loads(answer.result.body) for id_, answer in answers.items() if answer.result
        }
        finished = [call for call in records if call.status is CallStatus.FINISHED]
        self._waits = [call for call in finished if call.socket.endswith(".wait_for_paid")]
        inputs = control.store.traffic.calls.inputs([call.id for call in self._waits])
        self._inputs = {id_: json.loads(value.body) for id_, value in inputs.items() if value}

    def violations(self) -> Iterator[Violation]:
        receivers = defaultdict[int, list[Call]](list)
        for wait in self._waits:
            given = self._inputs[wait.id]
            if event := self._results[wait.id]:
                receivers[event["number"]].append(wait)
                if event["name"] != given["name"]:
                    yield Violation("event has reached another name", f"{event}, {given}")
            elif (wait.finished_at - wait.received_at).total_seconds() < given["timeout"] - 0.01:
                yield Violation("wait has timed out early", str(given))
        for act, call_id in self._trial.ids.items():
            record = self._records.get(call_id)
            if not act.timeouts:
                yield from self._of_event(act, record, receivers[act.number])
            elif act not in self._trial.cancelled and record.status is not CallStatus.FINISHED:
                yield Violation("run has not finished", f"{act}: {record.status}")
        events = [call for call in self._records.values() if call.socket.endswith(".paid")]
        if repeats := {call.id for call in events} - {*self._trial.ids.values()}:
            yield Violation("repeated event counts again", min(repeats))

    def received_in(self, run_id: str) -> list[int]:
        """Return the numbers of the events that the waits of a run have received, in their order."""
        waits = sorted((w for w in self._waits if w.run_id == run_id), key=lambda w: w.canvas)
        return [event["number"] for wait in waits if (event := self._results[wait.id])]

    def _of_event(
        self, act: EventAct, record: Call | None, receivers: list[Call]
    ) -> Iterator[Violation]:
        runs = [wait.run_id for wait in receivers]
        if len(runs) > 1:
            yield Violation("event was received twice", str(act))
        elif record and receivers and self._lead(record, receivers[0]) < -0.1:
            yield Violation("wait has received an event that was sent too late", str(act))
        elif record and record.status is CallStatus.FINISHED:
            if runs != [self._results[record.id]]:
                yield Violation("event reports a run that has not received it", str(act))
        elif record and record.failure and record.failure.type == "undelivered":
            if runs:
                yield Violation("received event is reported as undelivered", str(act))
            yield from self._missed(act, record)
        elif act not in self._trial.cancelled:
            yield Violation("event has vanished", f"{act}: {record and record.status}")

    def _missed(self, act: EventAct, event: Call) -> Iterator[Violation]:
        """Find a wait that has timed out although this undelivered event was sent in time, and still kept."""
        if self._trial.cancelled or self._trial.operations:  # they may reserve or hide the event
            return
        for wait in self._waits:
            given = self._inputs[wait.id]
            if self._results[wait.id] is None and given["name"] == act.name:
                delay = 0 if self._trial.flow.outages else act.delay
                was_kept = (wait.received_at - event.received_at).total_seconds() < _KEEP - 0.1
                if was_kept and self._lead(event, wait) - delay > 0.1:
                    yield Violation("wait has missed an event", f"{act}, {given}")

    def _lead(self, event: Call, wait: Call) -> float:
        """Return the seconds from the send of an event to the timeout of a wait."""
        return (wait.received_at - event.sent_at).total_seconds() + self._inputs[wait.id]["timeout"]

"""All that flowctl reports about a flow at rest, read through the services of the commands.

The laws over these values are pure.
"""

from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field

from flowctl.client.values import value_of
from flowctl.errors import NotFound
from flowctl.model.addresses import is_dead
from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message
from flowctl.model.calls.tags import FoundRun, Match
from flowctl.model.calls.values import Value
from flowctl.model.cluster.event_documents import EventDocument
from flowctl.model.states import CallStatus
from flowctl.model.summaries import FailureGroup
from flowctl.portable.tasks.run_summaries import RunSummary
from flowctl.services.calls import calls, run_summaries
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.records import events, stream
from flowctl.services.repairs import failures, handled_failures, unhandled_failures
from flowctl.services.runs import found_runs
from flowctl.services.runs.run_progress import RunProgress
from tests.simulation import values
from tests.simulation.graph import Node
from tests.simulation.trial import Trial

_ALL = 1_000_000


@dataclass
class Records:
    calls: dict[str, Call] = field(default_factory=dict)
    nodes: dict[str, Node] = field(default_factory=dict)
    """By call; a pattern of a composition has none."""
    inputs: dict[str, str] = field(default_factory=dict)
    """In short, by call."""
    results: dict[str, str] = field(default_factory=dict)
    documents: dict[str, list[EventDocument]] = field(default_factory=lambda: defaultdict(list))
    """Those of `flowctl events -f`, by call."""
    events: dict[str, list[Event]] = field(default_factory=lambda: defaultdict(list))
    """Those of `flowctl show call`, by call."""
    letters: dict[str, Message] = field(default_factory=dict)
    """The dead letters, by call."""
    summaries: dict[str, RunSummary] = field(default_factory=dict)
    found: dict[str, FoundRun] = field(default_factory=dict)
    sentences: dict[str, str] = field(default_factory=dict)
    """Those of `flowctl wait run`, by run."""
    errors: list[FailureGroup] = field(default_factory=list)
    retriable: set[str] = field(default_factory=set)
    warned: set[str] = field(default_factory=set)
    """The calls whose retry warns that an error plug has handled the failure."""
    unhandled: set[str] = field(default_factory=set)
    """The failures without a dead letter that `flowctl status` lists."""

    def of_run(self, run: str) -> list[Call]:
        return [call for call in self.calls.values() if call.run_id == run]

    def children(self, parent: Call) -> list[Call]:
        return [call for call in self.calls.values() if call.parent == parent.id]


def read(control: Control, trial: Trial) -> Records:
    """The flow must be the only one of its home."""
    records = read_calls(control, trial)
    _read_events(records, control)
    _read_failures(records, control, trial)
    for run in dict.fromkeys(call.run_id for call in records.calls.values()):
        records.summaries[run] = run_summaries.read(control, run)
        records.found[run] = found_runs.describe(control, Match(run, "", "", control.clock.now()))
        records.sentences[run] = RunProgress(control, run).check().sentence
    return records


def dead_letters(control: Control) -> dict[str, list[Message]]:
    """Return them by their queue."""
    dead = [name for name in queues.model_queue_names(control) if is_dead(name)]
    filled = sorted(queues.count_waiting(control, dead))
    return {name: queues.all_messages(control, name) for name in filled}


def read_calls(control: Control, trial: Trial) -> Records:
    """Return only the calls, with their nodes, inputs and results."""
    records = Records()
    stored = control.store.traffic.calls
    for listed in calls.page(control, CallFilter(all_records=True, limit=_ALL, ascending=True))[0]:
        call = calls.find(control, listed.id) if listed.failure else listed
        records.calls[call.id] = call
        if name := trial.name_of(call.socket):
            records.nodes[call.id] = trial.flow.nodes[name]
    finished = [call.id for call in records.calls.values() if call.status is CallStatus.FINISHED]
    for call, result in stored.outcomes(finished):
        if result:
            records.results[call.id] = _text(control, result)
    for call_id, given in stored.inputs(list(records.calls)).items():
        if given:
            records.inputs[call_id] = _text(control, given)
    return records


def _text(control: Control, value: Value) -> str:
    with suppress(NotFound):
        if value.content_type == ARGUMENTS:
            return values.input_text(value_of(Value(value.body), control))
        return values.text(value_of(value, control))
    return "a large value that was deleted"


def _read_events(records: Records, control: Control) -> None:
    for _, document in stream.read(control, Mark(), stream.EventFilter(), limit=_ALL)[0]:
        if document["channel"].endswith(".task"):
            records.documents[document["name"]].append(document)
    for event in events.newest(control, events.EventQuery(kind="call"), _ALL):
        records.events[event.object].append(event)


def _read_failures(records: Records, control: Control, trial: Trial) -> None:
    for letters in dead_letters(control).values():
        records.letters |= {letter.id: letter for letter in letters}
    records.errors = failures.groups(control)
    records.unhandled = {call.id for call in unhandled_failures.find(control).rows}
    for call in trial.retriable():
        records.retriable.add(call.id)
        if handled_failures.retry_warning(control, [call]):
            records.warned.add(call.id)

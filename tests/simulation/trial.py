"""One flow on a local run or a cluster: what users do to it, through the services of the commands, and what they see."""

import json
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from agentd.worker.call.unstarted import POSSIBLE_START
from flowctl.client.values import arguments, payload, value_of
from flowctl.errors import RecipeError, Refused
from flowctl.model.calls.approvals import Approval, Verdict
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Message, SendOptions
from flowctl.model.calls.waits import Wait
from flowctl.model.networks.schedule import Overlap, Schedule
from flowctl.model.states import CallStatus
from flowctl.recipe.load import validate
from flowctl.recipe.load.combinations import SECOND_LIST
from flowctl.services.calls import approvals, calls, cancellations, keyed_schedules, schedules
from flowctl.services.control import Control
from flowctl.services.networks import (
    embedded_recipes,
    recipe_reading,
    recipes,
    sockets,
    waiting_work,
)
from flowctl.services.records import tags
from flowctl.services.repairs import failed_calls, retry_checks, retrying
from flowctl.services.runs import run_cancellations
from flowctl.services.sources.planned_code import Origin
from flowctl.services.waits import joins
from tests.simulation import programs, values
from tests.simulation.functions import Attempt, Ledger
from tests.simulation.graph import HOME, Flow, Send
from tests.simulation.recipes import REAL, Document, Layout
from tests.simulation.unspecified import Cause, Unspecified

_ALL = 1_000_000
_KEY = "acme/weekly"


class Published(NamedTuple):
    queue: str
    message: Message


@dataclass
class Observed:
    """The state of a flow at rest."""

    attempts: list[Attempt]
    failures: Counter[tuple[str, str]]
    """The socket and type of each failed call on record, unless it is caught or has failed only with a step."""
    messages: dict[tuple[str, str], str]
    """A message for each of these."""
    omitted: set[str]
    """The runs with a cancelled call of the type `omitted`."""
    joins: set[str]
    """The sockets in `flowctl ls joins`."""
    tags: dict[str, set[str]]
    """By run."""
    outputs: dict[str, int]
    """The number of outputs in the record of each finished stream, by call."""
    results: dict[int, str] = field(default_factory=dict)
    """The outcome of each composition that a program has sent, by the index of its send."""
    rows: dict[str, int] = field(default_factory=dict)
    """The rows of the tables and queues of unfinished work, if only this flow uses them."""


def apply(control: Control, documents: dict[str, Document]) -> None:
    """Plan and apply recipes in their order."""
    for name, document in documents.items():
        recipe = recipes.as_copy(control, read_recipe(document, name))
        embedded_recipes.check(control, [recipe])
        planned = recipes.plan(control, recipe, origin=Origin.RECIPE)
        recipes.apply(control, waiting_work.forced(control, planned))


def read_recipe(document: Document, name: str) -> recipe_reading.Recipe:
    """Return a recipe; several lists for one input still run in networks that were stored with them."""
    document = json.loads(json.dumps(document))
    try:
        return recipe_reading.from_values(document, name)
    except RecipeError:
        spec = validate.from_values(document, source=name, accepted=(SECOND_LIST,))
        return recipe_reading.Recipe(spec=spec, source=name)


class Trial:
    def __init__(self, control: Control, flow: Flow, layout: Layout) -> None:
        self.flow = flow
        self.layout = layout
        self.ledger = Ledger(layout.ledger(flow))
        self.runs: list[str] = []
        """The run of each send."""
        self.accepted: list[tuple[Send, str]] = []
        """Each send that has returned, also a repeat, with the ID of its call."""
        self.purged: set[str] = set()
        """The calls whose messages a purge has taken."""
        self.looked_dead: set[str] = set()
        """The running calls whose worker has lost their message and the database."""
        self.unacknowledged: set[str] = set()
        """The calls without a record that had started when their worker died or lost the broker."""
        self.forgotten_calls: dict[str, Call] = {}
        """The ended calls as they were before retention could delete them."""
        self.sent_at: list[float] = []
        self.most_held: Counter[str] = Counter()
        """The most calls that were seen to wait for the limit of each socket."""
        self.uncancelled_runs: set[str] = set()
        """Those that were done before `cancel_runs`."""
        self.is_repaired = False
        self.operations = 0
        self.has_forgotten_records = False
        self.forgotten_runs: list[tuple[str, float, bool]] = []
        self.released_retries: set[str] = set()
        self.decided_at: dict[tuple[str, str], float] = {}
        """When a person acted at an approval, by its socket and input."""
        self.outages: list[tuple[float, float]] = []
        """The times in which work may be late, because a process was dead or the work was held on purpose."""
        self.published: list[Published] = []
        """The messages that have entered a queue; only a local run notes them."""
        self.watchers: list[Callable[[], bool]] = []
        """What looks or acts after each step; each returns whether it has acted."""
        self._control = control
        self._outages_before_repair = 0
        self._cancelled: set[str] = set()

    @property
    def slack(self) -> float:
        """Seconds that may lie between two events on a simulated clock, of which one follows from the other at once."""
        return 2.5 if self.flow.cluster else 0.2

    def after_step(self) -> bool:
        """Let the watchers look and act; return whether workers may have something new to do."""
        return any([watcher() for watcher in self.watchers])  # noqa: C419 - all must look

    def address(self, name: str) -> str:
        return f"{self.layout.network(HOME)}/{self.layout.socket(self.flow, name)}"

    def name_of(self, socket: str) -> str:
        """Return the node of a socket; empty if it is of another flow."""
        node = self.layout.node(self.flow, socket)
        return node.name if node else ""

    def calls_with(self, status: CallStatus) -> list[Call]:
        found = calls.page(self._control, CallFilter(status=(status,), limit=_ALL))[0]
        return [call for call in found if self.name_of(call.socket)]

    def interrupted_calls(self) -> list[Call]:
        """Return the calls that `at_most_once` has kept from starting again."""
        if not any("at_most_once" in node.keys for node in self.flow.nodes.values()):
            return []
        with_caught = CallFilter(status=(CallStatus.FAILED,), all_records=True, limit=_ALL)
        failed = calls.page(self._control, with_caught)[0]
        return [call for call in failed if call.failure and call.failure.type == "interrupted"]

    def sends_by_run(self) -> dict[str, Send]:
        """Return the runs so far; those of a schedule are known from their first function."""
        if not self.flow.scheduled:
            return dict(zip(self.runs, self.flow.sends, strict=False))
        return dict.fromkeys((attempt.run for attempt in self.ledger.read()), self.flow.sends[0])

    def start(self) -> None:
        """Send the inputs, unless a schedule does."""
        for send in () if self.flow.scheduled else self.flow.sends:
            self.send(send)
        if self.flow.has_keyed_schedule:
            self._save_schedule()

    def _save_schedule(self) -> None:
        node = self.flow.scheduled
        period = self.layout.durations["period"]
        schedule = Schedule(
            cron=f"*/{period} * * * * *" if "cron" in node.keys else "",
            every=0.0 if "cron" in node.keys else period,
            overlap=Overlap(node.keys["overlap"]),
            paused=node.keys.get("paused", False),
            payload=json.dumps({"x": values.first_value(0)}),
        )
        socket = sockets.find(self._control, self.address(node.name))
        keyed_schedules.save(self._control, socket, keyed_schedules.NewSchedule(_KEY, schedule))

    def send(self, send: Send) -> None:
        """Start the next run; raise `PublishFailed` if its queue is full."""
        now = self._control.clock.now().timestamp()
        self.runs.append(self.send_once(send))
        self.sent_at.append(now)
        if send.form == "twice":
            self.send_once(send)

    def send_once(self, send: Send) -> str:
        call_id = self._publish(send)
        self.accepted.append((send, call_id))
        return call_id

    def _publish(self, send: Send) -> str:
        if self.flow.nodes[send.target].kind == "program":
            return programs.send(self._control, self.flow, self.layout, send)
        given = values.sent_arguments(send)
        body = payload(given["x"]) if send.form in ("plain", "twice") else arguments(given)
        durations = self.layout.durations
        is_extended = self.flow.is_extended
        options = SendOptions(
            key=f"key{send.number}" if send.form == "twice" else "",
            delay=durations["delay"] if send.is_delayed else 0.0,
            is_checked=send.form == "typed",
            traceparent=values.trace_of(send.number) if is_extended else "",
            tags=("sender=user",) if is_extended and send.form == "named" else (),
        ).with_urgency(send.priority, durations["life"] if send.expires else None)
        socket = sockets.find(self._control, self.address(send.target))
        return calls.send(self._control, socket, [body], options)[0]

    def stop_schedule(self) -> None:
        if node := self.flow.scheduled:
            key = f":{_KEY}" if self.flow.has_keyed_schedule else ""
            schedules.pause(self._control, self.address(node.name) + key)

    def act(self) -> bool:
        """Decide at approvals, and cancel delayed calls; return whether there was any."""
        has_acted = False
        nodes = self.flow.nodes
        if any(node.kind == "approval" for node in nodes.values()):
            for approval in approvals.pending(self._control):
                has_acted |= bool(self.name_of(approval.socket)) and self._decide(approval)
        if any(node.cancels == "delayed" for node in nodes.values()):
            for call_id in self._delayed_to_cancel():
                has_acted |= self._cancel(call_id)
        return has_acted

    def _cancel(self, call_id: str) -> bool:
        """Return False for a repeat: a call stays listed until workers confirm, and while its queue is full."""
        if call_id in self._cancelled:
            return False
        self._cancelled.add(call_id)
        with suppress(Refused):  # an earlier request has ended it since it was listed
            cancellations.request(self._control, call_id)
        return True

    def _delayed_to_cancel(self) -> list[str]:
        """Return IDs as `flowctl queue peek` shows them: not every delayed call has a record."""
        store = self._control.store
        # Other plugs have timers only after a crash, or at a full queue.
        plugs = [plug for plug in store.flows.plugs() if plug.spec.delay]
        targets = {plug.queue: self.name_of(plug.spec.target) for plug in plugs}
        return [
            message.id
            for queue, name in targets.items()
            if name and self.flow.nodes[name].cancels == "delayed"
            for page in store.timers.pages(queue, _ALL)
            for message in page
        ]

    def _decide(self, approval: Approval) -> bool:
        node = self.flow.nodes[self.name_of(approval.socket)]
        value = value_of(approval.value, self._control) if approval.value else None
        verdict = values.verdict(node, value, is_repaired=self.is_repaired)
        self.decided_at[node.name, values.text(value)] = self._control.clock.now().timestamp()
        if verdict == "cancel":
            return self._cancel(approval.id)
        if verdict in ("approve", "reject"):
            decision = Verdict.APPROVED if verdict == "approve" else Verdict.REJECTED
            approvals.decide(self._control, approval.id, decision)
        return verdict not in ("ignore", "forget")

    def note_waits(self, waits: list[Wait]) -> None:
        for wait in waits:
            if wait.reason in ("limit", "fair") and (name := self.name_of(wait.socket)):
                self.most_held[name] = max(self.most_held[name], wait.count)

    def cancel_waiting(self) -> None:
        """Cancel the values that wait in the join that the flow has chosen."""
        if any(node.cancels == "waiting" for node in self.flow.nodes.values()):
            for call in self.calls_with(CallStatus.WAITING):
                if self.flow.nodes[self.name_of(call.socket)].cancels == "waiting":
                    cancellations.request(self._control, call.id)

    def cancel_runs(self) -> None:
        """Do what `flowctl cancel --run` does, without the wait for the workers."""
        requested = []
        for run in {*self.runs, *(attempt.run for attempt in self.ledger.read())}:
            with suppress(Refused):  # it has ended
                requested.append(run_cancellations.request_open_run(self._control, run))
        self.uncancelled_runs = {outcome.run_id for outcome in requested if outcome.was_done}
        run_cancellations.run_outcomes(self._control, requested, silent=())

    def repair(self) -> None:
        self.ledger.repair_mark.touch()
        self.is_repaired = True
        self._outages_before_repair = len(self.outages)

    @property
    def is_real_time(self) -> bool:
        """Whether the flow runs on daemons, which other flows keep busy."""
        return self.layout.durations is REAL

    def runs_despite_purge(self) -> dict[str, str]:
        """Return the run of each purged call that has run before the undo, from another copy.

        After a crash or an outage, a worker or the outbox may have one; see guarantees.md.
        """
        if not self.outages or self.is_repaired:
            return {}

        records = self._control.store.traffic.calls.find(sorted(self.purged))
        runs = {call.id: call.run_id for call in records if not call.is_unrun}
        return runs | {a.call: a.run for a in self.ledger.read() if a.call in self.purged}

    def refuse_expired_duplicates(self, observed: Observed) -> None:
        """Raise `Unspecified` if a call without a record has run, and its duplicate has expired.

        After a crash, such a duplicate counts as another call; its failure must admit the doubt.
        Only if the message itself has returned and expired in its queue, nothing can show the start.
        A recorded call has no record yet if its worker has lost the message and the database.
        """
        if not self.outages:
            return

        nodes = self.flow.nodes
        ran = {a.call for a in observed.attempts if not nodes[a.socket].records_all}
        ran |= {a.call for a in observed.attempts} & self.looked_dead
        for call in self._control.store.traffic.calls.find(sorted(ran)):
            if not call.failure:
                continue

            has_returned = call.id in self.unacknowledged and call.failure.type == "expired"
            if has_returned or POSSIBLE_START in call.failure.message:
                raise Unspecified(
                    "the duplicate of a call without a record has ended without a start",
                    Cause.CRASH,
                )

    def refuse_later_expiries(self, observed: Observed) -> None:
        """Raise `Unspecified` if messages have expired after the retry, behind a dead worker or a rate.

        In real time, the calls of the other flows can delay a message for as long.
        """
        had_outage = self.flow.cluster and len(self.outages) > self._outages_before_repair
        # A worker takes no messages while its outputs wait for room in such a queue.
        has_slow_queue = self.flow.cluster and any(
            "rate" in node.keys and "max_length" in own.keys.get("queue", {})
            for node in self.flow.nodes.values()
            for own in (node, *self.flow.entering(node.name))
        )
        for socket, kind in observed.failures:
            keys = self.flow.nodes[socket].keys
            has_rate = "rate" in keys or "rate" in keys.get("limit", {})
            if kind == "expired" and (
                had_outage or has_rate or has_slow_queue or self.is_real_time
            ):
                raise Unspecified(
                    "a crash, a rate or other flows have let a message expire after the retry",
                    Cause.CLOCK,
                )

    def repair_and_retry(self) -> None:
        """Do what `flowctl errors retry --all` does, for the sockets of this flow."""
        self.repair()
        retrying.retry(self._control, self.retriable())

    def retriable(self) -> list[Call]:
        control = self._control
        which = failed_calls.Choice(filter=CallFilter(limit=_ALL))
        chosen = failed_calls.failures(control, which) + failed_calls.unrecorded(control, which)
        chosen = [call for call in chosen if self.name_of(call.socket)]
        return retry_checks.retriable(control, chosen)[0]

    def observe(self) -> Observed:
        failed = [
            ((self.name_of(call.socket), call.failure.type), call.failure.message)
            for call in self.calls_with(CallStatus.FAILED)
            if call.failure and not (call.fails_with_step or call.is_caught)
        ]
        omitted = {
            call.run_id
            for call in self.calls_with(CallStatus.CANCELLED)
            if call.failure and call.failure.type == "omitted"
        }
        attempts = self.ledger.read()
        tagged = {a.run for a in attempts if "tags" in self.flow.nodes[a.socket].keys}
        return Observed(
            attempts=attempts,
            failures=Counter(key for key, _ in failed),
            messages=dict(failed),
            omitted=omitted,
            joins={self.name_of(row.socket) for row in joins.list_joins(self._control)} - {""},
            tags={
                run: {f"{tag.name}={tag.value}" for tag in tags.of_run(self._control, run)}
                for run in tagged
            },
            outputs=self._outputs_of_streams(attempts),
            results={} if self.has_forgotten_records else self._outcomes_of_programs(),
        )

    def _outputs_of_streams(self, attempts: list[Attempt]) -> dict[str, int]:
        ids = {attempt.call for attempt in attempts if self.flow.nodes[attempt.socket].is_stream}
        records = self._control.store.traffic.calls.find(sorted(ids))
        return {call.id: call.outputs for call in records if call.status is CallStatus.FINISHED}

    def _outcomes_of_programs(self) -> dict[int, str]:
        return {
            index: programs.outcome(self._control, run)
            for index, (send, run) in enumerate(zip(self.flow.sends, self.runs, strict=False))
            if self.flow.nodes[send.target].kind == "program"
        }

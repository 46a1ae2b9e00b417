"""What a user does after the last rest: replays, sends with used keys, and retention. Each yields the laws that it breaks."""

from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import TYPE_CHECKING

from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.retention import Age
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, cancellations, run_summaries
from flowctl.services.networks import sockets
from flowctl.services.records import retention, tags
from flowctl.services.repairs import repeating, replayed_joins, replays, unhandled_failures
from tests.simulation import influence, request_laws
from tests.simulation.functions import Attempt
from tests.simulation.graph import Send
from tests.simulation.interpreter import Interpreter
from tests.simulation.laws import Violation, listed
from tests.simulation.records import dead_letters
from tests.simulation.trial import Trial
from tests.support.replays import replay

if TYPE_CHECKING:
    from tests.simulation.course import Runtime

_NEW_NUMBER = 100
_OF_CALLS = ("call", "result", "stream_value", "canvas", "canvas_node", "settlement")
_OF_RUNS = ("canvas_failure", "firing", "part_count", "finished_count", "queued_call", "run_tag")


class Sequels:
    def __init__(self, runtime: Runtime, trial: Trial) -> None:
        self._runtime = runtime
        self._control = runtime.control.for_user("cli", "flowctl")
        self._trial = trial
        self._flow = trial.flow
        self._random = Random(f"sequel/{trial.flow.seed}")

    def carry_out(self) -> Iterator[Violation]:
        flow = self._flow
        can_follow = flow.sequel and flow.records_all and not flow.scheduled
        has_cover = any("covers" in node.keys.get("limit", {}) for node in flow.nodes.values())
        may_block = has_cover and flow.ending != "give up" and self._trial.retriable()
        if can_follow and not may_block and not any(node.stalls for node in flow.nodes.values()):
            yield from getattr(self, flow.sequel.replace(" ", "_"))()

    def _later_attempts(self, before: int) -> list[Attempt]:
        self._runtime.come_to_rest([self._trial])
        return self._trial.ledger.read()[before:]

    def _is_done(self, run: str) -> bool:
        return run_summaries.read(self._control, run).status == "done"

    def replay(self) -> Iterator[Violation]:
        """The replay of a first call repeats its run as a new one, with its tags."""
        flow, control = self._flow, self._control
        run, send = self._random.choice(list(self._trial.sends_by_run().items()))
        is_whole = not self._trial.is_repaired and all(map(self._is_done, self._trial.runs))
        if not is_whole or flow.nodes[send.target].kind == "program":
            return
        if len(self._trial.runs) > 1 and influence.shared_by_runs(flow):
            return
        expected = Interpreter(flow).run([send])
        if expected.may_wait or expected.choices or expected.has_losses:
            return
        before = len(self._trial.ledger.read())
        (repeat,) = replay(control, run)
        found = Counter((a.socket, a.input) for a in self._later_attempts(before) if a.succeeded)
        if differing := (found - expected.ledger) + (expected.ledger - found):
            yield Violation("a replay has other calls", listed(differing))
        is_new = repeat.run_id != run and calls.find(control, repeat.id).replays == run
        if not (is_new and self._is_done(repeat.run_id)):
            yield Violation("a replay is no whole run", repeat.old.socket)
        if set(tags.of_run(control, repeat.run_id)) != set(tags.of_run(control, run)):
            yield Violation("a replay has other tags", send.target)

    def replay_a_call(self) -> Iterator[Violation]:
        """The call runs again with its input. A step needs `alone`, and no gather around the call runs."""
        control, nodes = self._control, self._flow.nodes
        earlier = self._trial.ledger.read()
        plain = [a for a in earlier if a.succeeded and nodes[a.socket].kind == "task"]
        plain = [a for a in plain if not (nodes[a.socket].called or nodes[a.socket].role)]
        plain = [a for a in plain if not {"wait", "debounce"} & nodes[a.socket].keys.keys()]
        plain = [a for a in plain if calls.find(control, a.call).status is CallStatus.FINISHED]
        if not plain:
            return
        chosen = self._random.choice(plain)
        record = calls.find(control, chosen.call)
        left_out = replays.left_out(control, record)
        try:
            (repeat,) = replay(control, chosen.call, alone=True)
        except Refused as refusal:
            if not any(reason in str(refusal) for reason in ("would pair", "clean-up")):
                yield Violation("a replay is refused", str(refusal))
            return
        later = self._later_attempts(len(earlier))
        own = {(a.socket, a.input, a.run) for a in later if a.call == repeat.id}
        if own != {(chosen.socket, chosen.input, repeat.id)}:
            yield Violation(
                "a replay has another input", f"{chosen.socket} <- {chosen.input}: {own}"
            )
        if record.canvas and not (record.is_handler or left_out or nodes[chosen.socket].loop):
            yield Violation("a step runs alone unasked", chosen.socket)
        socket = sockets.find(control, f"{record.network}/{record.socket}")
        gathers = replayed_joins.gathers(repeating.collectors_around(control, socket))
        ends = [name for one in gathers if (name := self._trial.name_of(one.socket))]
        only_gathering = [name for name in ends if len(self._flow.entering(name)) == 1]
        if again := [a.socket for a in later if a.socket in only_gathering and a.call != repeat.id]:
            yield Violation("a replay passes a gather", again[0])

    def repeat_keys(self) -> Iterator[Violation]:
        """A key whose call was cancelled before its start makes one call, however often it is sent then."""
        trial, control = self._trial, self._control
        entry = self._flow.nodes["s0"]
        if entry.kind != "task" or {"queue", "debounce", "arguments", "limit"} & entry.keys.keys():
            return
        before = len(trial.ledger.read())
        send = Send(entry.name, _NEW_NUMBER, form="twice", is_delayed=True)
        cancelled = trial.send_once(send)
        request = self._random.choice((cancellations.request, cancellations.request_run))
        request(control, cancelled)
        self._runtime.come_to_rest([trial])
        ids = {trial.send_once(send), trial.send_once(send)}
        self._runtime.come_to_rest([trial])
        ids.add(trial.send_once(send))
        firsts = {a.call for a in self._later_attempts(before) if a.call == a.run}
        started = firsts & {cancelled, *ids}
        if cancelled in ids or len(ids) != 1 or started != ids:
            yield Violation("wrong calls for a key", f"{len(ids)} IDs, {len(started)} calls")

    def remove_a_tenant(self) -> Iterator[Violation]:
        return request_laws.violations(self._runtime, self._trial)

    def collect(self) -> Iterator[Violation]:
        """Retention deletes no young call. If all runs have ended without a failure, it leaves nothing of them later."""
        control = self._control
        every = CallFilter(all_records=True, limit=1_000_000)
        records = calls.page(control, every)[0]
        oldest = min(
            (call.sent_at or call.received_at or call.finished_at for call in records), default=None
        )
        age = (control.clock.now() - oldest).total_seconds() + 60 if oldest else 0
        (young,) = retention.collect(control, [Age(kind="calls", seconds=age)])
        if young.count:
            yield Violation("gc deletes a young call", str(young.count))
        everything = [Age(kind="calls", seconds=0)]
        (announced,) = retention.survey(control, everything)
        letters = {letter.id for own in dead_letters(control).values() for letter in own}
        unsettled = unhandled_failures.find(control).rows
        (deleted,) = retention.collect_now(control, everything)
        kept = {call.id for call in calls.page(control, every)[0]}
        if deleted.count != len(records) - len(kept) or announced.count > deleted.count:
            yield Violation("gc miscounts", f"{announced.count}, {deleted.count} of {len(records)}")
        if lost := [call for call in records if call.id in letters - kept and not call.outputs]:
            yield Violation("gc deletes the failure of a dead letter", lost[0].socket)
        if lost := [call for call in unsettled if call.id not in kept]:
            yield Violation("gc deletes a failure that nobody has settled", lost[0].socket)
        has_ended = all(call.status in (CallStatus.FINISHED, CallStatus.JOINED) for call in records)
        if has_ended and self._flow.records_all and not self._runtime.rows():
            tables = control.store.dump()
            if left := [name for name in (*_OF_CALLS, *_OF_RUNS) if tables.get(name)]:
                yield Violation("gc leaves rows of ended runs", ", ".join(left))

"""A user who does what flowctl advises, for each run that has failed or is stuck, after the functions are repaired.

The user reads only texts, and runs their commands through the real command line. Each must be accepted, and must help.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from itertools import count
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from flowctl.errors import NotFound
from flowctl.features.monitoring.services import checks
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.services.calls import run_states
from flowctl.services.repairs import earlier_replays, failed_calls
from flowctl.services.runs.run_waits import WaitReader
from tests.simulation.compositions import Failed
from tests.simulation.graph import Flow
from tests.simulation.interpreter import Interpreter
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial
from tests.simulation.unspecified import Unspecified
from tests.support import advice

if TYPE_CHECKING:
    from tests.simulation.course import Runtime

ENDING = "follow advice"
_MOST_COMMANDS = 40
"""For one run."""
_MOST_RETRIES = 5
"""After so many commands, the user gives up: no repair ends the timeout of a join, or an invalid input."""
_ALL = 1_000_000
_MOST_DRAWS = 30
_ID = re.compile(r"\b[0-9a-f]{12,}\b")
_RETRY = ["errors", "retry"]
_CHANGING = (_RETRY, ["errors", "rm"], ["replay"], ["cancel"], ["approve"], ["reject"])


def draw_troubled(draw: Callable[[int], Flow], seed: int) -> Flow:
    """Return the first flow of a seed that loses a call; for an even seed, if possible one in which a gather or join then waits."""
    for attempt in count():
        flow = replace(draw(seed + attempt * 10_007), seed=seed)
        with suppress(Unspecified):
            expected = Interpreter(flow).run(flow.sends)
            if expected.has_losses and (expected.must_wait or seed % 2 or attempt > _MOST_DRAWS):
                return flow
    raise AssertionError


def with_advice(flow: Flow) -> Flow:
    """Return a flow that ends so. Often a limit covers the compositions that await a retry, and blocks later ones."""
    changed = replace(deepcopy(flow), ending=ENDING)
    may_block = (
        flow.seed % 5 < 3 and not flow.cluster
    )  # `due_work.py` would report the blocked calls
    steps = {name for node in flow.nodes.values() for name in node.called}
    for composition in Interpreter(flow).run(flow.sends).compositions if may_block else ():
        node = changed.nodes[composition.node.name]
        is_able = node.kind == "task" and node.name not in steps and "queue" not in node.keys
        if is_able and isinstance(composition.outcome, Failed):
            node.keys.pop("fair", None)
            node.keys["limit"] = {"concurrency": 1, "covers": "composition"}
    return changed


class Advice(NamedTuple):
    source: str
    text: str


def choices_in(text: str) -> list[list[list[str]]]:
    """Return the choices that a text offers, each with its commands that change something.

    A command after "then" continues a choice. "retry" and "remove" beside an ID count as commands.
    """
    choices: list[list[list[str]]] = []
    for mention in advice.mentions(text):
        if mention.path in _CHANGING:
            if not mention.before.endswith("then "):
                choices.append([])
            choices[-1].append(["null" if word == "JSON" else word for word in mention.words])
    prose = re.sub(r"flowctl \w+ \S+", "", text)
    for verb, command in ((r"\bretry (that|or) ", "retry"), (r"\bremove call", "rm")):
        if re.search(verb, prose) and (ids := _ID.findall(prose)):
            choices.append([["errors", command, ids[0]]])
    return choices


class Follower:
    def __init__(self, runtime: Runtime, trial: Trial) -> None:
        self._runtime = runtime
        self._control = runtime.control.for_user("cli", "flowctl")
        self._trial = trial
        self._random = Random(f"advice/{trial.flow.seed}")
        self.followed = 0

    def violations(self) -> Iterator[Violation]:
        self._trial.repair()
        runs = list(self._trial.sends_by_run())
        self._random.shuffle(runs)
        for run in runs:
            if violation := self._follow_advice(run):
                yield violation

    def _follow_advice(self, run: str) -> Violation | None:
        for step in range(_MOST_COMMANDS):
            if not (before := self._troubles(run)):
                return None
            state = self._state(run)
            failed = self._failed_ids(run)
            gives_up = step >= _MOST_RETRIES
            given = self._random.choice(self._advice(state, "rm" if gives_up else "retry"))
            if not given.text:  # the user's own attempt has succeeded
                self.followed += 1
                self._runtime.come_to_rest([self._trial])
                continue
            if not (choices := choices_in(given.text)):
                return Violation(f"{given.source} advises nothing that helps", given.text)
            ending = [choice for choice in choices if choice[0][:2] != _RETRY]
            for words in self._random.choice((gives_up and ending) or choices):
                detail = f"flowctl {' '.join(words)}, from: {given.text}"
                code, output = advice.run_command(self._control, words)
                if code:
                    return Violation(f"advice of {given.source} is refused", f"{detail}\n{output}")
                self.followed += 1
                self._runtime.come_to_rest([self._trial])
            # A replayed failure is no trouble, but to give it up still brings the end nearer.
            if before <= self._troubles(run) and failed <= self._failed_ids(run):
                return Violation(f"advice of {given.source} does not help", detail)
        return Violation("advice does not lead to an end", run)

    def _state(self, run: str) -> RunState:
        try:
            return run_states.read(self._control, run)
        except NotFound:
            state = run_states.before_first_record(self._control, CallId(run))
            return state if state.count(RunStatus.HELD) else RunState(id=RunId(run))

    def _failed_ids(self, run: str) -> set[CallId]:
        records = self._control.store.traffic.calls
        return {call.id for call in records.with_status(run, [CallStatus.FAILED])}

    def _troubles(self, run: str) -> set[object]:
        """Return what keeps a run from its end, or else its failures for which nothing was done yet."""
        state = self._state(run)
        records = self._control.store.traffic.calls
        failed = [
            call for call in records.with_status(run, [CallStatus.FAILED]) if not call.is_caught
        ]
        failed = self._untreated(failed) if state.failed else []
        if state.has_ended:
            return {(call.id, call.finished_at) for call in failed}
        # A held call may wait for any failed composition of another run.
        is_failed = CallFilter(status=(CallStatus.FAILED,), limit=_ALL)
        blocking = (
            records.page(is_failed)[0]
            if state.count(RunStatus.HELD)
            else records.find(state.awaited)
        )
        ahead = [
            own
            for call in blocking
            for own in records.with_status(call.run_id, [CallStatus.FAILED])
        ]
        untreated = self._untreated([*blocking, *ahead])
        ends = {(call.id, call.finished_at) for call in (*failed, *untreated)}
        return {
            *ends,
            *((calls.status, calls.queue, calls.count, calls.call) for calls in state.waits),
            "open",
        }

    def _untreated(self, calls: list[Call]) -> list[Call]:
        """Return the calls that were neither retried nor replayed."""
        unretried = failed_calls.not_retried(self._control, calls)
        replayed = earlier_replays.of_calls(self._control, unretried)
        return [call for call in unretried if call.id not in replayed]

    def _advice(self, state: RunState, verb: str) -> list[Advice]:
        """Return what each place that the user may look at advises."""
        control = self._control
        found = []
        if not state.has_ended:
            _, output = advice.run_command(
                control, ["-q", "wait", "run", state.id, "--timeout", "0.001s"]
            )
            found.append(Advice("wait run", output))
            waits = WaitReader(control).of_runs([state])[state.id]
            found += [Advice("ls runs", own.reason) for own in waits if choices_in(own.reason)]
        for finding, _ in checks.failed_runs(control):
            with suppress(NotFound):
                if control.store.traffic.calls.get(finding.name).run_id == state.id:
                    found.append(Advice("status", finding.remedy))
        failed = control.store.traffic.calls.with_status(state.id, [CallStatus.FAILED])
        troubles = self._troubles(state.id)
        uncaught = [call for call in failed if not call.is_caught]
        untreated = [call.id for call in uncaught if (call.id, call.finished_at) in troubles]
        if untreated and (not found or self._random.random() < 0.4):
            return [self._attempt(state, verb, self._random.choice(untreated))]
        return found

    def _attempt(self, state: RunState, verb: str, call_id: str) -> Advice:
        """Retry the run, or retry or remove a failure; return the advice if that is refused."""
        by_name = verb == "rm" or self._random.random() < 0.5
        words = [verb, call_id] if by_name else ["retry", "--run", state.id]
        code, output = advice.run_command(self._control, ["errors", *words])
        source = f"a refused `errors {verb}`" if by_name else "a refused `errors retry --run`"
        return Advice(source, (output.partition("try: ")[2] or output) if code else "")

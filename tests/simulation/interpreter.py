"""docs/reference/flows.md as a program. It shares no code with flowctl.

Calls run at once. Gathers, joins and debounces collect their values, and are decided in the order of the plugs, when
all that comes before them is at rest. `compositions.py` evaluates compositions and canvases.
`Unspecified` is raised where no engine could give one result.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from copy import copy
from dataclasses import dataclass, field
from math import inf
from typing import Any, NamedTuple

from tests.simulation import values
from tests.simulation.collectors import Collector
from tests.simulation.compositions import Composition, Failed, StepCall, of_canvas
from tests.simulation.descent import (
    FAILED,
    PAIR,
    Call,
    Descent,
    Forks,
    Gathered,
    Message,
    Step,
    Way,
    is_within,
    merged,
    place_of,
    position,
)
from tests.simulation.graph import Flow, Node, Part, Plug, Send
from tests.simulation.pairing import Stop, pair
from tests.simulation.unspecified import Cause, TooLong, Unspecified
from tests.simulation.values import Arguments

_SERVED = "a wait before a gather or join that an error plug has served"
_NOT_RETRIED = ("incomplete", "segment")


class Choice(NamedTuple):
    """Calls of a last socket that depend on the order of arrival: their number, and the inputs that they can have."""

    socket: str
    inputs: frozenset[str]
    least: int
    most: int


@dataclass
class Expected:
    """The state of a flow at rest."""

    ledger: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The socket and input of each function that succeeded."""
    results: set[tuple[str, str]] = field(default_factory=set)
    """The socket and result of each call that has one, also from a composition; not the values of a scatter."""
    lists: list[tuple[str, Arguments]] = field(default_factory=list)
    """The calls that received a list."""
    choices: list[Choice] = field(default_factory=list)
    failures: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The socket and type of each call that has failed so far."""
    possible: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The socket and input of each step that a failure in another branch may have prevented."""
    possible_failures: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The socket and type of each of those that fails if it runs."""
    reported_failures: set[tuple[str, str]] = field(default_factory=set)
    """The calls that may be on record with the type of a step: canvases, and tasks if that step was cancelled."""
    spare: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The socket and input of each step that only a disturbance would make run."""
    caught: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The socket and type of each failure that is caught, and of each step that a deadline ends."""
    guarded: set[tuple[str, str]] = field(default_factory=set)
    """The socket and input of each step inside a part whose failure is caught."""
    descriptions: set[values.Described] = field(default_factory=set)
    """Those that the error plugs of a task may get when its composition has failed."""
    compositions: list[Composition] = field(default_factory=list)
    sent: dict[int, Composition] = field(default_factory=dict)
    """Those that a program has sent, by run."""
    partial: set[int] = field(default_factory=set)
    """The runs in which a gather omitted a value."""
    has_losses: bool = False
    """Whether a call has failed or was cancelled."""
    keeps_absences: bool = False
    """Whether a join that has timed out may still know which branches have ended, for a retry."""
    must_wait: set[str] = field(default_factory=set)
    may_wait: set[str] = field(default_factory=set)
    """Sockets with a gather or join that has not ended, also one that holds no value."""
    corners: set[str] = field(default_factory=set)
    """The rare rules that have applied. The kind `corners` draws flows for them."""


class Interpreter:
    """Runs one flow. `started` has the calls that did not expire, as socket and input; None if none expired.

    `interrupted` has the calls whose outcome was lost in a crash. With `is_real_time`, any step may take
    longer than the wait of a debounce.
    """

    def __init__(
        self,
        flow: Flow,
        started: Counter[tuple[str, str]] | None = None,
        interrupted: Collection[tuple[str, str]] = (),
        most_calls: float = inf,
        *,
        is_real_time: bool = False,
    ) -> None:
        self._is_real_time = is_real_time
        self._most_calls = most_calls
        self._interrupted = interrupted
        self._flow = flow
        self._started = started
        self._admitted: Counter[tuple[str, str]] = Counter()
        self._expected = Expected()
        self._corners = self._expected.corners
        self._forks = Forks(flow, self._corners)
        self._plain_forks = Forks(flow, set())
        self._stops: dict[tuple[str, Step], list[Stop]] = defaultdict(list)
        """By the socket of a join and its fork."""
        self._collectors: dict[Any, Collector] = {}
        self._any_gather = {
            plug: Collector(flow.nodes[plug.target], None, plug)
            for plug in flow.plugs
            if plug.gather
        }
        """By its plug, the gather for which a value is late although it descends from none."""
        self._debounced: dict[str, list[Call]] = defaultdict(list)
        self._committed: list[Call] = []
        self._failed: list[Call] = []
        self._failing_again: list[tuple[Call, str]] = []
        """The calls whose retry has the same failure, with its type."""
        self._timed_out: list[tuple[Call, str, Message]] = []
        """The values that a retry returns to their join, with their call and argument."""
        self._compositions: dict[Call, Composition] = {}
        self._is_repaired = False
        self._open_retry = ""
        """What a retry leaves to the order of arrival."""
        self._calls = 0

    def run(self, sends: Sequence[Send]) -> Expected:
        """Return the state after some sends."""
        for run, send in enumerate(sends):
            node = self._flow.nodes[send.target]
            call = Call(node, values.sent_arguments(send), (), run)
            self._admit(call, can_expire=send.expires or _has_ttl(node.keys))
        return self._rest()

    def retry(self) -> Expected:
        """Return the state after a repair and `flowctl errors retry --all`."""
        self._is_repaired = True
        if self._open_retry:
            raise Unspecified(self._open_retry, Cause.ARRIVAL)

        for collector in self._collectors.values():
            collector.verdicts = [
                (verdict, call)
                for verdict, call in collector.verdicts
                if call is None or verdict not in ("wait", "fail")
            ]

        for call, kind in self._failing_again[:]:
            self._fail(call, kind, is_final=True)
        for call, argument, message in self._timed_out[:]:
            self._arrive_at_join(call.node, argument, message._replace(late=call.late), again=True)
        failed, self._failed = self._failed, []
        for call in failed:
            if call in self._compositions:
                self._continue_composition(call)
            else:
                self._admit(call)
        return self._rest()

    def _rest(self) -> Expected:
        for node in self._flow.nodes.values():
            for collector in self._open(node):
                if collector.plug:
                    self._decide_gather(collector)
            for collector in self._open(node):
                if not collector.plug:
                    self._decide_join(collector)
            self._decide_debounce(node)
        found = Expected(**{name: copy(value) for name, value in vars(self._expected).items()})
        for collector in self._open():
            found.may_wait.add(collector.node.name)
            if (
                collector.state == "open"
                and collector.messages()
                and not self._is_skipped(collector)
            ):
                found.must_wait.add(collector.node.name)
        return found

    def _open(self, node: Node | None = None) -> list[Collector]:
        found = (item for item in self._collectors.values() if item.state != "ended")
        return [item for item in found if node is None or item.node is node]

    # Calls, runs and positions

    def _send(self, call: Call, on: str, value: Any, index: int | None = None) -> None:
        """Send an output over the plugs for an outcome."""
        descent = (*call.descent, Step(call, index))
        if on == "result" and index is None:
            self._expected.results.add((call.node.name, values.text(value)))
        routes = {""}
        if call.node.kind in ("router", "chooser") and on == "result":
            routes = set(values.choose(call.node.table, call.arguments)) or {"unmatched"}
        elif call.node.routes and on == "result":
            routes = {values.choose(call.node.routes, value)}
        taken = [plug for plug in self._flow.leaving(call.node.name, on) if plug.route in routes]
        if on == "result" and call.pairs is not None:
            descent += (Step(self._pair_of(call, taken)),)
        if on in ("result", "reject"):
            call.taken[index] = taken
            self._note_stop(call.node, descent, taken, is_whole=index is None)
        for plug in taken:
            way = (*call.way, (index or 0, self._flow.order_of(plug)))
            message = Message(value, descent, call.run, way, call.late)
            self._deliver(
                plug, message if self._flow.keeps_descent(plug) else Message(value, (), call.run)
            )

    def _pair_of(self, call: Call, taken: list[Plug]) -> Call:
        """Return the fork of the next value of a branch."""
        number = list(call.taken.values()).count(taken)
        if number == len(call.pairs):
            call.pairs.append(Call(Node(PAIR, PAIR), {}, (*call.descent, Step(call)), call.run))
        return call.pairs[number]

    def _joins_forked_by(self, node: Node) -> list[Node]:
        joins = (own for own in self._flow.nodes.values() if len(own.parameters) > 1)
        return [join for join in joins if node.routes and self._forks.is_fork(node, join)]

    def _end_pairs(self, call: Call, *, succeeds: bool) -> None:
        """A value without a partner waits for the end of its generator, and then fails."""
        counts = Counter(plug.route for plugs in call.taken.values() for plug in plugs[:1])
        for join in self._joins_forked_by(call.node):
            for fork in call.pairs[min(counts["a"], counts["b"]) :]:
                collector = self._join(join, Step(fork))
                collector.has_lost_value = len(counts) > 1
                collector.verdicts += [] if succeeds else [("wait", call)]

    def _note_stop(
        self, node: Node, descent: Descent, taken: Collection[Plug], *, is_whole: bool
    ) -> None:
        """Tell the joins behind a socket which of their arguments an output does not lead to.

        A generator leaves out an argument only as a whole, if none of its values leads there.
        """
        offered = self._flow.leaving(node.name, "result", "reject")
        if len(taken) == len(offered):
            return

        reached = self._flow.reach(taken)
        for gather in self._gathers_behind(node, descent):
            gather.has_absences |= gather.plug not in reached

        for target in self._joins_behind(self._plugs_behind(node, descent), descent):
            filled = self._forks.filled(taken, target)
            missing = self._forks.filled(offered, target) - filled
            if filled and not is_whole:
                continue

            # Only a value that arrives makes a rule count as applied.
            if missing and (fork := self._plain_forks.find(target, descent)):
                stop = Stop(place_of(descent, fork), missing if filled else None, descent=descent)
                self._stops[target.name, fork].append(stop)

    def _joins_behind(self, plugs: Sequence[Plug], descent: Descent) -> list[Node]:
        """Return the joins that some plugs fill, other than with the list of an enclosing gather."""
        generators = {step.call.node.name for step in descent}
        names = {plug.target for plug in plugs if plug.argument and plug.gather not in generators}
        return [self._flow.nodes[name] for name in sorted(names)]

    def _deliver(self, plug: Plug, message: Message) -> None:
        node = self._flow.nodes[plug.target]
        if plug.gather:
            self._arrive_at_gather(plug, message)
        elif plug.argument:
            self._arrive_at_join(node, plug.argument, message)
        elif node.cancels == "delayed" and "delay" in plug.keys:
            self._lose(self._call_of(node, {"x": message}), "cancelled")
        else:
            self._admit(self._call_of(node, {"x": message}), can_expire=_has_ttl(plug.keys))

    def _admit(self, call: Call, *, can_expire: bool = False) -> None:
        entry = (call.node.name, values.input_text(call.arguments))
        self._admitted[entry] += 1
        has_expired = self._started is not None and self._admitted[entry] > self._started[entry]
        if can_expire and has_expired and not self._is_repaired:
            if entry in self._interrupted:
                self._send_on_commit(call)
            self._fail(call, "expired")
        elif "debounce" in call.node.keys and not self._gathers_behind(call.node, call.descent):
            self._debounced[call.node.name].append(call)
        else:
            self._call(call)

    def _call(self, call: Call) -> None:
        self._calls += 1
        if self._calls > self._most_calls:
            raise TooLong("too many calls")
        node, arguments = call.node, call.arguments
        if _is_invalid(node, arguments):
            self._fail(call, "schema", is_final=True)
        elif node.kind == "segment" and not isinstance(arguments["x"], list):
            self._corners.add("a segment gets no list")
            self._fail(call, "segment", is_final=True)
        elif node.steps:
            if node.kind == "segment" and isinstance(arguments["x"], Gathered):
                self._corners.add("a segment gets the list of a gather")
            self._start_composition(call, of_canvas(node), arguments["x"])
        elif node.kind == "program":
            self._start_composition(call, node.returns, arguments["x"])
            self._expected.sent[call.run] = self._compositions[call]
        elif node.kind == "approval":
            self._call_approval(call)
        elif node.kind == "generator":
            self._call_generator(call)
        elif node.kind == "schema":
            self._send(call, "result", arguments["x"])
        elif node.kind == "data":
            self._send(call, "result", values.first_value(values.DATA))
        else:
            self._call_function(call)

    def _send_on_commit(self, call: Call) -> None:
        if call.node.commits and all(call is not earlier for earlier in self._committed):
            self._committed.append(call)
            self._send(call, "send", values.output(call.node, call.arguments))

    def _call_function(self, call: Call) -> None:
        node, arguments = call.node, call.arguments
        self._send_on_commit(call)
        if not self._succeeds(node, arguments):
            self._fail(call, "DrawnError")
        elif node.kind in ("gate", "router"):
            passes = node.kind == "router" or values.passes(node, arguments["x"])
            self._send(call, "result" if passes else "reject", arguments["x"])
        else:
            output = values.output(node, arguments)
            if returned := values.returned(node, arguments):
                self._start_composition(call, returned, output)
            else:
                self._send(call, "result", output)
            if not node.commits:
                self._send(call, "send", output)

    def _succeeds(self, node: Node, arguments: Arguments) -> bool:
        """Run a function with all its attempts."""
        if values.choose(node.failures, arguments) == "broken" and not self._is_repaired:
            return False
        self._expected.ledger[node.name, values.input_text(arguments)] += 1
        self._note_lists(node, arguments)
        return True

    def _note_lists(self, node: Node, arguments: Arguments) -> None:
        if any(isinstance(value, list) for value in arguments.values()):
            self._expected.lists.append((node.name, arguments))

    def _call_generator(self, call: Call) -> None:
        node = call.node
        if call.passed and node.diverges:
            if call.pairs:
                self._end_pairs(call, succeeds=False)
            self._fail(call, "diverged", is_final=True)
            return
        succeeds = self._succeeds(node, call.arguments)
        outputs = values.yielded(node, call.arguments, is_broken=not succeeds)
        if succeeds or node.is_stream:
            for plug in self._flow.plugs:
                if plug.gather == node.name:
                    self._gather(plug, call)
            if call.pairs is None and self._joins_forked_by(node):
                counts = Counter(values.choose(node.routes, value) for value in outputs)
                is_unstreamed = self._is_repaired and self._flow.ending == "unstream"
                streams = node.is_stream and not is_unstreamed
                call.pairs = [] if streams or min(counts["a"], counts["b"]) > 1 else None
            end = len(outputs) if succeeds else min(node.fails_after, len(outputs))
            for index in range(call.passed, end):
                self._send(call, "result", outputs[index], index)
            call.passed = end
        if call.pairs:
            self._end_pairs(call, succeeds=succeeds)
        if succeeds:
            taken = {plug for plugs in call.taken.values() for plug in plugs}
            self._note_stop(node, (*call.descent, Step(call)), taken, is_whole=True)
        if not succeeds:
            self._fail(call, "DrawnError")

    def _call_approval(self, call: Call) -> None:
        value = call.arguments["x"]
        self._send(call, "request", {"value": value})
        verdict = values.verdict(call.node, value, is_repaired=self._is_repaired)
        if verdict == "approve":
            self._send(call, "result", value)
        elif verdict == "reject":
            self._send(call, "reject", {"value": value, "by": ""})
        elif verdict == "cancel":
            self._lose(call, "cancelled")
        else:
            self._fail(call, "timeout")

    def _decide_debounce(self, node: Node) -> None:
        partitions: dict[Any, list[Call]] = defaultdict(list)
        by = node.keys.get("debounce", {}).get("by")
        debounced = self._debounced.pop(node.name, [])
        are_together = self._arrive_together(node) and self._can_hold(node, len(debounced))
        for call in debounced:
            part = values.field_of(call.arguments["x"], by) if by else ""
            partitions[call if part is None else part].append(call)
        for calls in partitions.values():
            if len(calls) == 1:
                self._call(calls[0])
            else:
                most = 1 if are_together else len(calls)
                self._choose(node, [call.arguments for call in calls], 1, most)

    def _arrive_together(self, node: Node) -> bool:
        """Return whether nothing else in the flow takes as long as the wait of a debounce."""
        return not (self._is_repaired or self._is_real_time) and not any(
            "debounce" in other.keys or "timeout" in other.join or other.cancels == "waiting"
            for other in self._flow.nodes.values()
            if other is not node
        )

    def _can_hold(self, node: Node, count: int) -> bool:
        """Return whether no `max_length` can keep one of so many calls in its queue; see limits.md."""
        queues = (plug.keys.get("queue", {}) for plug in self._flow.entering(node.name))
        return all(count <= queue.get("max_length", count) for queue in queues)

    def _choose(self, node: Node, inputs: list[Arguments], least: int, most: int) -> None:
        is_plain = node.kind == "task" and not (node.failures or node.composes)
        can_fail = any(_is_invalid(node, arguments) for arguments in inputs)
        if self._flow.leaving(node.name) or can_fail or not is_plain:
            raise Unspecified("what follows the calls of a debounce or join", Cause.ARRIVAL)
        texts = frozenset(map(values.input_text, inputs))
        self._expected.choices.append(Choice(node.name, texts, least, most))

    # Compositions

    def _start_composition(self, call: Call, root: Part, value: Any) -> None:
        composition = self._compositions[call] = Composition(self._flow, call.node, root, value)
        self._expected.compositions.append(composition)
        self._continue_composition(call)

    def _continue_composition(self, call: Call) -> None:
        """Run the steps that can run. In one that has ended for good, they are only `possible`."""
        composition = self._compositions[call]
        has_ended = isinstance(composition.outcome, Failed) and composition.outcome.is_final
        for step in composition.run(is_repaired=self._is_repaired):
            self._count_step(call, step)
        self._expected.results |= composition.results
        if not isinstance(composition.outcome, Failed):
            self._send(call, "result", composition.outcome)
        elif not has_ended:
            self._fail_composition(call, composition.outcome)

    def _count_step(self, call: Call, step: StepCall) -> None:
        expected, node = self._expected, step.node
        if step.is_spare and step.is_certain:
            expected.spare[step.entry] += 1
            return
        if not step.is_certain:
            expected.possible[step.entry] += 1
        if step.is_caught:
            expected.guarded.add(step.entry)
        if step.failure:
            self._count_failure(call, step)
        elif node.kind != "approval":
            if step.is_certain:
                expected.ledger[step.entry] += 1
            self._note_lists(node, step.arguments)
        for plug in self._flow.leaving(node.name, "request"):
            if not step.is_certain:
                raise Unspecified(
                    "whether an approval beside a final failure sends its request", Cause.BRANCHES
                )
            self._deliver(plug, Message({"value": step.arguments["x"]}, (), call.run))

    def _count_failure(self, call: Call, step: StepCall) -> None:
        expected = self._expected
        expected.has_losses = True
        has_own_record = not (step.is_caught or step.failure in ("cancelled", "deadline"))
        if has_own_record:
            failures = expected.failures if step.is_certain else expected.possible_failures
            failures[step.node.name, step.failure] += 1
        elif step.failure != "cancelled":
            expected.caught[step.node.name, step.failure] += 1
        composition = self._compositions[call]
        is_reported = composition.has_own_failure or not step.is_caught
        if call.node.is_canvas_processor or (is_reported and not has_own_record):
            steps = composition.steps.values()
            around = [call.node, *(other.node for other in steps if other.node.composes)]
            expected.reported_failures |= {(other.name, step.failure) for other in around}

    def _fail_composition(self, call: Call, failed: Failed) -> None:
        self._failed.append(call)
        released = self._lose(call, "final" if failed.is_final else "failed")
        for step in failed.steps:
            own = step.description() | {"task_input": call.arguments}
            self._expected.descriptions.add(values.described(own))
        if self._flow.leaving(call.node.name, "error"):
            self._send(call, "error", failed.description(), FAILED)
        call.late |= released

    # Gathers

    def _gather(self, plug: Plug, generator: Call) -> Collector:
        new = Collector(self._flow.nodes[plug.target], Step(generator), plug)
        new.has_absences = generator.node.is_stream
        return self._collectors.setdefault((plug, generator), new)

    def _arrive_at_gather(self, plug: Plug, message: Message) -> None:
        steps = [step for step in message.descent if step.call.node.name == plug.gather]
        if len(steps) > 1 or any(step.index in (None, FAILED) for step in steps):
            self._corners.add("a gathered value has not one position")

        # Only a stream that fails has begun its list.
        steps = [step for step in steps if (plug, step.call) in self._collectors]
        if steps:
            gather = self._gather(plug, steps[0].call)
            if gather not in message.late:
                gather.arrived[""].append(message)
            return

        if self._any_gather[plug] in message.late:
            return

        if plug.argument or self._flow.leaving(plug.target):
            self._corners.add("calls follow a malformed value at a gather")
        call = self._call_of(self._flow.nodes[plug.target], {"x": message})
        self._fail(call, "malformed", is_final=True, inlet=plug)

    def _decide_gather(self, gather: Collector) -> None:
        assert gather.plug
        assert gather.scope
        generator = gather.scope.call
        messages = sorted(gather.messages(), key=lambda message: message.way)
        found = Gathered(message.value for message in messages)
        found.positions = [position(message.descent, gather.scope) for message in messages]
        descent = (*generator.descent, gather.scope)
        way = self._way_of_list(gather, messages)
        message = Message(found, descent, generator.run, way, generator.late | gather.late())
        if gather.has("fail"):
            if gather.state == "open":
                gather.state = "failed"
                self._fail_gather(gather, self._call_of(gather.node, {"x": message}))
        elif not gather.has("wait") and not self._is_held_back(gather):
            gather.state = "ended"
            if gather.has("omit"):
                self._expected.partial.add(generator.run)
            if gather.plug.argument:
                self._arrive_at_join(gather.node, gather.plug.argument, message)
            else:
                self._admit(self._call_of(gather.node, {"x": message}))

    def _way_of_list(self, gather: Collector, messages: list[Message]) -> Way:
        """Return that of its first value for which later joins wait; the end of a stream follows all."""
        generator = gather.scope.call
        behind = {plug.target for plug in self._flow.reach([gather.plug]) if plug.argument}
        for message in messages:
            if not any(own.node.name in behind and not own.plug for own in message.late):
                return message.way

        if messages and not generator.node.is_stream:
            return messages[0].way
        return (
            *generator.way,
            (generator.passed if messages else 0, self._flow.order_of(gather.plug)),
        )

    def _fail_gather(self, gather: Collector, call: Call) -> None:
        errors = self._flow.leaving(gather.node.name, "error")
        if any(plug.gather or plug.argument for plug in self._flow.reach(errors)):
            self._corners.add("the error plug of a gather leads to a gather or join")
            # They wait for the list, and not for the report of its failure.
            call.late |= {own for own in self._open() if own.has("wait", "fail")}
        for outer in self._gathers_behind(gather.node, call.descent):
            fails_too = gather.has_cancellation or outer.plug.keys.get("on_failure") == "fail"
            if outer is not gather and fails_too:
                outer.verdicts += [own for own in gather.verdicts if own[0] == "fail"]
                outer.has_cancellation |= gather.has_cancellation
        self._expected.failures[gather.node.name, "incomplete"] += 1
        self._send(call, "error", values.description("incomplete", {}), FAILED)

    def _is_held_back(self, collector: Collector) -> bool:
        """Return whether something that descends from its scope waits, and can still reach it."""
        assert collector.scope
        own = {collector.plug} if collector.plug else set(self._flow.entering(collector.node.name))
        for other in self._open():
            if other is collector or (not other.plug and other.node.join.get("mode") == "latest"):
                continue
            if other.plug and other.scope:
                descents = [(*other.scope.call.descent, other.scope)]
                reached = self._flow.reach([other.plug])
            else:
                descents = [message.descent for message in other.messages()]
                if other.scope and "timeout" not in other.node.join:
                    stops = self._stops[other.node.name, other.scope]
                    descents += [stop.descent for stop in stops if stop.arguments is None]
                reached = self._flow.reach(self._flow.leaving(other.node.name))
            if collector in other.late():
                continue
            if own & reached and any(is_within(item, collector.scope) for item in descents):
                return True
        return False

    # Joins

    def _join(self, node: Node, fork: Step | None, key: Any = None) -> Collector:
        return self._collectors.setdefault((node.name, fork, key), Collector(node, fork))

    def _arrive_at_join(
        self, node: Node, argument: str, message: Message, *, again: bool = False
    ) -> None:
        fork = self._forks.find(node, message.descent)
        by = node.join.get("by")
        key = None
        if not (fork or self._forks.joins_runs(node)):
            key = message.run
        elif by and not fork:
            key = values.field_of(message.value, by)
            if key is None:
                self._corners.add("a value lacks the field of its join")
                self._fail(self._call_of(node, {"x": message}), "malformed", is_final=True)
                return

        for other in self._forks.others(node, message.descent, fork) if fork else ():
            self._join(node, other).has_lost_value = True

        join = self._join(node, fork, key)
        if join.timed_out:
            join.state = "open"
            join.timed_out -= again
        if join not in message.late:
            join.arrived[argument].append(message)

    def _decide_join(self, join: Collector) -> None:
        if join.scope is None:
            self._pair_by_arrival(join)
        elif not (join.has("wait") or join.timed_out or self._is_held_back(join)):
            join.state = "ended"
            self._pair_by_fork(join, join.scope)
        if join.state == "open":
            self._end_wait(join)

    def _is_skipped(self, join: Collector) -> bool:
        """Return whether a join has lost a value that each of its calls needs."""
        stops = () if join.plug or not join.scope else self._stops[join.node.name, join.scope]
        return any(stop.is_loss and not stop.place for stop in stops)

    def _pair_by_fork(self, join: Collector, fork: Step) -> None:
        node, arrived = join.node, join.arrived
        stops = self._stops[node.name, fork]
        lacks_argument = set(node.parameters) - set(node.optional) - arrived.keys()
        if self._is_skipped(join) or (lacks_argument and (stops or not join.has_lost_value)):
            return

        pairs = pair(node, fork, arrived, stops)
        self._corners.update(filter(None, [pairs.corner]))
        for messages in pairs.calls:
            self._admit(self._call_of(node, messages))
        for messages in pairs.incomplete:
            self._fail(self._call_of(node, messages), "incomplete", is_final=True)

    def _pair_by_arrival(self, join: Collector) -> None:
        node, arrived = join.node, join.arrived
        is_latest = node.join.get("mode") == "latest"
        required = [name for name in node.parameters if name not in node.optional]
        counts = [len(arrived.get(name, ())) for name in required]
        if any(name in arrived for name in node.optional):
            raise Unspecified("an optional value races with the required ones", Cause.ARRIVAL)
        if not min(counts, default=0):
            return
        if is_latest:
            self._open_retry = "a retry that may reach a join of the latest values"
            self._expected.may_wait.add(node.name)
            if any(p.gather or p.argument for p in self._flow.reach(self._flow.leaving(node.name))):
                self._corners.add("a join of the latest values leads to a gather or join")
                if len({self._origin(node, message) for message in join.messages()}) > 1:
                    raise Unspecified("which value a join of the latest continues", Cause.ARRIVAL)
        if max(counts) == 1:
            self._admit(self._call_of(node, {name: arrived[name][0] for name in required}))
        else:
            most = sum(counts) - len(counts) + 1 if is_latest else min(counts)
            self._choose(
                node, list(_combinations(arrived, required)), 1 if is_latest else most, most
            )
            if len(set(counts)) > 1 and not is_latest:
                if "timeout" in node.join or node.cancels:
                    raise Unspecified("which values are left in a join", Cause.ARRIVAL)
                self._open_retry = "which values are left in a join"
                self._expected.must_wait.add(node.name)
                self._expected.may_wait.add(node.name)
        del self._collectors[next(key for key, item in self._collectors.items() if item is join)]
        join.state = "ended"

    def _origin(self, node: Node, message: Message) -> tuple[object, ...]:
        """Return the run of a value at a join, its positions, and its forks for later joins."""
        flow, descent = self._flow, message.descent
        later = sorted(
            {plug.target for plug in flow.reach(flow.leaving(node.name)) if plug.argument}
        )
        forks = (self._plain_forks.find(flow.nodes[name], descent) for name in later)
        return message.run, *(step for step in descent if step.index not in (None, FAILED)), *forks

    def _end_wait(self, join: Collector) -> None:
        """End the values of a join by its timeout, or as a person cancels them."""
        is_cancelled = join.node.cancels == "waiting" and not self._is_repaired
        messages = [(name, message) for name, own in join.arrived.items() for message in own]
        if not messages or not (is_cancelled or "timeout" in join.node.join):
            return
        join.arrived.clear()
        if join.scope:
            join.state = "ended"
            join.timed_out += len(messages)
            self._expected.keeps_absences = True
        for argument, message in messages:
            call = self._call_of(join.node, {"x": message})
            if is_cancelled:
                self._lose(call, "cancelled")
            else:
                self._report(call, "join_timeout", "failed")
                if self._has_dead_letter(call):
                    self._timed_out.append((call, argument, message))

    # Failure, cancellation and expiry

    def _fail(
        self, call: Call, kind: str, *, is_final: bool = False, inlet: Plug | None = None
    ) -> None:
        """Fail a call; if `is_final`, a retry fails again. A value that fails has an `inlet`."""
        if not is_final:
            self._failed.append(call)
        elif kind not in _NOT_RETRIED:
            self._failing_again.append((call, kind))
        self._report(call, kind, "final" if is_final else "failed", inlet)

        # A record has no descent, so its retry is late for each gather around its socket.
        has_letter = kind == "expired" or self._has_dead_letter(call)
        if not has_letter:
            call.late |= self._gathers_around(call.node)

        # A retry without a dead letter is a new call, which commits again.
        if self._flow.loses_dead_letters or not has_letter:
            self._committed = [other for other in self._committed if other is not call]

    def _gathers_around(self, node: Node) -> set[Collector]:
        flow = self._flow
        return {
            gather
            for plug, gather in self._any_gather.items()
            if any(own.target == node.name for own in flow.reach(flow.leaving(plug.gather), [plug]))
        }

    def _has_dead_letter(self, call: Call) -> bool:
        return not self._flow.leaving(call.node.name, "error") or self._is_awaited(call)

    def _is_awaited(self, call: Call) -> bool:
        waits = {("wait", call), ("fail", call)}
        return any(waits.intersection(collector.verdicts) for collector in self._open())

    def _report(self, call: Call, kind: str, end: str, inlet: Plug | None = None) -> None:
        self._expected.failures[call.node.name, kind] += 1
        released = self._lose(call, end, inlet)
        self._send(call, "error", values.description(kind, call.arguments), FAILED)
        call.late |= released

    def _lose(self, call: Call, end: str, inlet: Plug | None = None) -> set[Collector]:
        """Tell the gathers and joins behind a call that it has failed or was cancelled.

        Return those that do not wait for its retry.
        """
        self._expected.has_losses = True
        flow, node = self._flow, call.node
        descent = (*call.descent, Step(call)) if node.is_stream else call.descent
        handled = flow.reach(flow.leaving(node.name, "error"))
        plugs = self._plugs_behind(node, descent)
        if end == "cancelled":
            if any(plug.gather or plug.argument for plug in handled):
                self._corners.add("a cancellation before error plugs that lead to a gather or join")
            plugs, handled = self._plugs_behind(node, descent, "error"), set()

        verdicts: dict[Collector, str] = {}
        for gather in self._gathers_at(plugs, descent):
            assert gather.plug
            verdict = gather.plug.keys.get("on_failure", "wait")
            if verdict == "omit_items":
                verdict = "wait" if gather.scope == Step(call) else "omit"
            if end == "cancelled" and verdict == "wait":
                verdict = "fail"
            verdicts[gather] = "handled" if gather.plug in handled else verdict
        joins: dict[Collector, bool] = {}
        for plug in [*plugs, *filter(None, [inlet])]:
            target = flow.nodes[plug.target]
            is_joined = plug.argument and all(plug is not gather.plug for gather in verdicts)
            if is_joined and (fork := self._forks.find(target, descent)):
                joins[self._join(target, fork)] = any(p.target == target.name for p in handled)
        served = {join.node.name for join, is_handled in joins.items() if is_handled}
        while True:
            found = verdicts | {
                join: "handled" if is_handled else self._verdict_of_join(join, descent, end, verdicts, served)
                for join, is_handled in joins.items()
            }  # fmt: skip
            if not (linked := self._linked(found, descent, handled)):
                break
            if end == "cancelled":
                self._corners.add("a cancellation before gathers that depend on each other")
            verdicts |= dict.fromkeys(linked, "fail" if end == "cancelled" else "wait")

        for collector, verdict in found.items():
            if collector in call.late:
                continue
            collector.verdicts.append((verdict, call if end == "failed" else None))
            collector.has_cancellation |= end == "cancelled" and verdict == "fail"
            if verdict in ("skip", "stop") and collector.scope:
                place = place_of(descent, collector.scope) + (call.passed,) * node.is_stream
                self._stops[collector.node.name, collector.scope].append(
                    Stop(place, is_loss=verdict == "skip")
                )
        released = {own for own, verdict in found.items() if verdict not in ("wait", "fail")}
        return released | self._served(handled, descent)

    def _served(self, handled: set[Plug], descent: Descent) -> set[Collector]:
        """Return the gathers and joins that get a substitute, also those behind others."""
        targets = (
            self._flow.nodes[plug.target]
            for plug in self._flow.plugs
            if plug.argument and plug in handled
        )
        forks = {node.name: self._plain_forks.find(node, descent) for node in targets}
        joins = {self._join(self._flow.nodes[name], fork) for name, fork in forks.items() if fork}
        return joins.union(self._gathers_at(list(handled), descent))

    def _linked(
        self, verdicts: dict[Collector, str], descent: Descent, handled: set[Plug]
    ) -> list[Collector]:
        """Return the gathers that would omit a value, but lead to a gather or join that waits for it."""
        waiting = set()
        for own in (own for own, verdict in verdicts.items() if verdict in ("wait", "fail")):
            waiting |= set() if own.plug else {own.node.name}
            for plug in [own.plug] if own.plug else self._flow.leaving(own.node.name):
                waiting |= self._forks.ends_behind(plug, descent)
        if served := waiting & {*handled, *(plug.target for plug in handled if plug.argument)}:
            self._corners.add(_SERVED)
            waiting -= served
        omitting = [gather for gather, verdict in verdicts.items() if verdict == "omit"]
        return [own for own in omitting if self._forks.ends_behind(own.plug, descent) & waiting]

    def _verdict_of_join(
        self,
        join: Collector,
        descent: Descent,
        end: str,
        gathers: dict[Collector, str],
        served: set[str],
    ) -> str:
        """`served` are the joins that get a substitute."""
        assert join.scope
        flow, name = self._flow, join.node.name
        reached = flow.reach(flow.leaving(name))
        generators = {step.call.node.name for step in descent}
        for plug in reached:
            is_across = plug.gather and any(
                other.target == name for other in flow.reach(flow.leaving(plug.gather))
            )
            if is_across and plug.gather not in generators:
                self._corners.add("a loss before a gather whose generator is on another branch")
        targets = {plug.target for plug in reached if plug.argument}
        if targets & served:
            self._corners.add(_SERVED)
            return "stop"

        behind = [verdict for gather, verdict in gathers.items() if gather.plug in reached]
        if end != "cancelled" and not (behind and set(behind) <= {"omit", "handled"}):
            return "wait"
        if position(descent, join.scope) or (
            descent[-1].call.node.is_stream and descent[-1].index is None
        ):
            self._corners.add("a join is skipped for one position")
        return "skip"

    def _plugs_behind(self, node: Node, descent: Descent, *outcomes: str) -> list[Plug]:
        """Return the plugs that the outputs of a call could take, up to the gathers of its generators."""
        generators = {step.call.node.name for step in descent}
        last = [plug for plug in self._flow.plugs if plug.gather in generators]
        reached = self._flow.reach(
            self._flow.leaving(node.name, "result", "reject", *outcomes), last
        )
        return [plug for plug in self._flow.plugs if plug in reached]

    def _gathers_behind(self, node: Node, descent: Descent) -> list[Collector]:
        return self._gathers_at(self._plugs_behind(node, descent), descent)

    def _gathers_at(self, plugs: Sequence[Plug], descent: Descent) -> list[Collector]:
        generators = {step.call.node.name: step.call for step in descent}
        keys = ((plug, generators.get(plug.gather)) for plug in plugs)
        return [self._collectors[key] for key in keys if key in self._collectors]

    def _call_of(self, node: Node, messages: dict[str, Message]) -> Call:
        ordered = [messages[name] for name in sorted(messages)]
        arguments = {name: message.value for name, message in messages.items()}
        return Call(
            node,
            arguments,
            merged(ordered, self._corners),
            ordered[0].run,
            way=min(message.way for message in ordered),
            late=frozenset.intersection(*(message.late for message in ordered)),
        )


def _is_invalid(node: Node, arguments: Arguments) -> bool:
    return node.is_checked and values.field_of(arguments["x"], "part") == "p1"


def _has_ttl(keys: dict[str, Any]) -> bool:
    return "ttl" in keys.get("queue", {})


def _combinations(arrived: dict[str, list[Message]], names: list[str]) -> Iterator[Arguments]:
    if not names:
        yield {}
        return
    for message in arrived[names[0]]:
        for rest in _combinations(arrived, names[1:]):
            yield {names[0]: message.value, **rest}

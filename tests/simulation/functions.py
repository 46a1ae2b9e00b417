"""The functions of generated flows, as they run in executors. Each attempt appends a line to the ledger of its flow."""

import json
import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NoReturn

from flowctl import Failure, Retry, Route
from tests.simulation import values
from tests.simulation.expressions import Steps
from tests.simulation.graph import Node
from tests.simulation.values import Arguments

_WORK = 0.01
"""Seconds that a function takes on real daemons, so that calls can overlap."""
_BETWEEN_MEMBERS = 1e-5
"""Seconds; each reading advances the simulated clock by a microsecond."""
POLL_INTERVAL = 1700
SEND_OPTIONS = {
    "separate": True,
    "delay": 30,
    "tags": {"sent": "yes"},
    "priority": "low",
    "expires": 400 * 86400,
}


class DrawnError(Exception):
    """A failure that the flow has drawn."""


class StepError(DrawnError):
    """That of a function that is only a step of a composition or canvas."""


@dataclass
class Surroundings:
    """What a local run replaces."""

    now: Callable[[], float] = time.time
    work: Callable[[], None] = lambda: time.sleep(_WORK)
    stall: Callable[[], None] = lambda: None


surroundings = Surroundings()


@dataclass(frozen=True)
class Attempt:
    """A line of the ledger."""

    socket: str
    input: str
    lists: dict[str, list[str]]
    """The arguments that are lists, in their order."""
    outputs: list[str]
    part: str | None
    succeeded: bool
    call: str
    run: str
    start: float
    end: float
    batch: int
    failure: list[str | None]
    """If the input is the description of a failure: its socket, and the fields of `values.Described`."""
    cause: str = ""
    """For a handler: the type of the failure that it has received."""
    number: int = 1
    parent: str = ""
    is_scheduled: bool = False
    """These three are from its context."""
    runs: list[str] = field(default_factory=list)
    """Those of the values in its input."""
    sent: str = ""
    """The value that it sends to other tasks, if it does."""


def called_at(attempt: Attempt, attempts: list[Attempt]) -> float:
    """Return when the function of an attempt was called; the ledger has the members of a batch in turn."""
    own = [other for other in attempts if other.socket == attempt.socket]
    start = attempt.start
    for _ in range(attempt.batch - 1):
        before = (a.start for a in own if 0 <= start - a.end < _BETWEEN_MEMBERS)
        start = next(before, start)
    return start


class Ledger:
    """The file in which the functions of one flow record their attempts."""

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path)
        self.repair_mark = self.path.with_suffix(".repaired")
        self._lost = self.path.with_suffix(".lost")

    def append(self, attempt: Attempt) -> None:
        with self.path.open("ab", buffering=0) as file:
            file.write(json.dumps(vars(attempt)).encode() + b"\n")

    def read(self) -> list[Attempt]:
        lines = self.path.read_text().splitlines() if self.path.exists() else []
        return [Attempt(**json.loads(line)) for line in lines]

    def lost(self) -> list[Attempt]:
        """Return the attempts whose outcome was lost in a crash; `read` omits them."""
        return Ledger(self._lost).read()

    def lose(self, call: str, since: float, killed_at: float = inf) -> None:
        """Move the attempts of a call that have started since a time to the lost ones."""
        attempts = self.read()
        self.path.write_text("")
        for attempt in attempts:
            if attempt.call == call and attempt.start >= since:
                Ledger(self._lost).append(replace(attempt, end=min(attempt.end, killed_at)))
            else:
                self.append(attempt)

    def cut_short(self, calls: Collection[str], at: float) -> None:
        """Let the attempts of these calls end at a time, unless they have ended before."""
        attempts = self.read()
        self.path.write_text("")
        for attempt in attempts:
            cut = replace(attempt, start=min(attempt.start, at), end=min(attempt.end, at))
            self.append(cut if attempt.call in calls else attempt)


class Function:
    """The behaviour of one node. Generated modules call the method with the name of its kind."""

    def __init__(self, ledger: str, called: Steps | None, **fields: Any) -> None:
        self._called = called
        self._ledger = Ledger(ledger)
        self._node = Node(**fields)

    def task(self, context: Any, arguments: Arguments, batch: int = 1, cause: str = "") -> Any:
        output = _of_run(values.result(self._node, arguments), context)
        if returned := values.returned(self._node, arguments):
            self._attempt(context, arguments, [], cause=cause)
            return self._called.compose(returned, output)
        self._attempt(context, arguments, [output], batch, cause=cause)
        return output

    def handler(self, context: Any, failure: Failure | None, value: Any) -> Any:
        output = self.task(context, {"x": value}, cause=failure.type if failure else "")
        if failure and self._node.role == "reraises":
            raise failure
        return output

    def poll(self) -> NoReturn:
        """Wait for something that never happens. It has no retries, so a poll that counts as one fails."""
        raise Retry(after=POLL_INTERVAL)

    def sender(self, context: Any, arguments: Arguments, targets: list[Any]) -> Any:
        """Send the result before the attempt can fail; each target is a task and the names of its options."""
        output = _of_run(values.result(self._node, arguments), context)
        for target, names in targets:
            if names:
                _send_with_options(target, names, output, key=context.call_id)
            elif not self._node.commits:
                target.send(output)
            elif not self._has_run(context):
                _on_commit(partial(target.send, output))
        return self.task(context, arguments)

    def _has_run(self, context: Any) -> bool:
        attempts = [*self._ledger.read(), *self._ledger.lost()]
        return any(attempt.call == context.call_id for attempt in attempts)

    def batch(self, contexts: list[Any], inputs: list[Any]) -> list[Any]:
        results: list[Any] = []
        for context, value in zip(contexts, inputs, strict=True):
            try:
                results.append(self.task(context, {"x": value}, len(inputs)))
            except DrawnError as error:
                results.append(error)
        return results

    def generator(self, context: Any, arguments: Arguments) -> Iterator[Any]:
        fails = self._fails(context, arguments)
        yielded = values.yielded(self._node, arguments, is_broken=fails)
        outputs = [_of_run(value, context) for value in yielded]
        start = surroundings.now()
        yield from outputs[: self._node.fails_after] if fails else outputs
        if fails:
            self._attempt(context, arguments, outputs[: self._node.fails_after], start=start)
        elif not self._has_diverged(context):  # the worker may stop it at any moment
            self._attempt(context, arguments, outputs, start=start)

    def choosing_generator(
        self, context: Any, arguments: Arguments, plugs: Collection[str]
    ) -> Iterator[Route]:
        for value in self.generator(context, arguments):
            route = values.choose(self._node.routes, value)
            yield Route(value, plugs=[name for name in plugs if name.endswith(f"-{route}")])

    def _has_diverged(self, context: Any) -> bool:
        earlier = self._ledger.read() if self._node.diverges else ()
        return any(attempt.call == context.call_id and attempt.outputs for attempt in earlier)

    def listing(self, context: Any, arguments: Arguments) -> Any:
        self._attempt(context, arguments, [])
        return [_of_run(value, context) for value in values.yielded(self._node, arguments)]

    def chooser(self, context: Any, arguments: Arguments, routes: dict[str, bool]) -> Any:
        output = self.task(context, arguments)
        for name in routes:
            routes[name] = name.rpartition("-")[2] in values.choose(self._node.table, arguments)
        return output

    def gate(self, context: Any, arguments: Arguments) -> bool:
        self._attempt(context, arguments, [])
        return values.passes(self._node, arguments["x"])

    def route(self, context: Any, arguments: Arguments, name: str) -> bool:
        if name == "a":
            self._attempt(context, arguments, [])
        return name in values.choose(self._node.table, arguments)

    def _fails(self, context: Any, arguments: Arguments) -> bool:
        failure = values.choose(self._node.failures, arguments)
        if failure == "broken":
            return not self._ledger.repair_mark.exists()
        return failure == "once" and context.attempt == 1

    def _attempt(
        self,
        context: Any,
        arguments: Arguments,
        outputs: list[Any],
        batch: int = 1,
        start: float | None = None,
        cause: str = "",
    ) -> None:
        start = surroundings.now() if start is None else start
        fails = self._fails(context, arguments)
        surroundings.work()
        attempt = Attempt(
            socket=self._node.name,
            input=values.input_text(arguments),
            lists={
                name: list(map(values.text, value))
                for name, value in arguments.items()
                if isinstance(value, list)
            },
            outputs=list(map(values.text, outputs)),
            part=values.field_of(arguments.get("x"), "part"),
            succeeded=not fails,
            call=context.call_id,
            run=context.run_id,
            start=start,
            end=surroundings.now(),
            batch=batch,
            failure=_failure_in(arguments.get("x")),
            cause=cause,
            number=context.attempt,
            parent=context.parent,
            is_scheduled=context.due_at is not None,
            runs=values.runs_of(arguments),
            sent=values.text(values.result(self._node, arguments)),
        )
        self._ledger.append(attempt)
        if self._node.stalls and not self._ledger.repair_mark.exists():
            surroundings.stall()
        if fails:
            raise (StepError if self._node.is_step else DrawnError)(attempt.input)


def _of_run(value: dict[str, Any], context: Any) -> dict[str, Any]:
    return value | {"run": context.run_id}


def _send_with_options(target: Any, names: tuple[str, ...], value: Any, key: str) -> None:
    options = SEND_OPTIONS | {"key": key}
    sender = target.options(**{name: options[name] for name in names})
    sender.send(value)
    if "key" in names:
        sender.send(value)


def _failure_in(value: Any) -> list[str | None]:
    return [value["socket"], *values.described(value)] if values.is_description(value) else []


def _on_commit(callback: Callable[[], object]) -> None:
    """Run a callback as Django does in autocommit mode; a real connection would need settings in this process."""
    from django.db.backends.base.base import BaseDatabaseWrapper

    connection = SimpleNamespace(in_atomic_block=False, get_autocommit=lambda: True)
    BaseDatabaseWrapper.on_commit(connection, callback)


def given(**arguments: Any) -> Arguments:
    """Return the arguments without the optional ones that were omitted."""
    return {name: value for name, value in arguments.items() if value is not None}

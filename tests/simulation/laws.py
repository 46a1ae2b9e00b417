"""The laws that compare a flow at rest with the interpreter. Each yields what contradicts it."""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import combinations
from typing import Any, NamedTuple

from tests.simulation import values
from tests.simulation.descent import Gathered, Position
from tests.simulation.interpreter import Expected
from tests.simulation.trial import Observed, Trial

WAITING_WORK = ("slot", "held_call", "timer", "outbox", "queues", "queued_call", "finished_count")
"""What must be empty when nothing waits. Other tables may remember the end of a gather or join that lost a value."""


Claims = Iterator[tuple[str, object]]
"""Names, each with a value that must be true."""


class Violation(NamedTuple):
    law: str
    detail: str


def at_rest(trial: Trial, expected: Expected, observed: Observed) -> Iterator[Violation]:
    yield from _failures(expected, observed)
    yield from _ledger(expected, observed)
    yield from _list_order(expected, observed)
    yield from _waiting(expected, observed)
    yield from _counted_outputs(trial, observed)
    if not trial.has_forgotten_records:
        yield from _recorded_failures(trial, expected, observed)
        yield from _partial(trial, expected, observed)


def after_cancellation(trial: Trial, before: Observed, observed: Observed) -> Iterator[Violation]:
    """Gathers and joins end with their run, and only what cleans up still runs."""
    later = observed.attempts[len(before.attempts) :]
    if added := [attempt for attempt in later if not trial.flow.nodes[attempt.socket].cleans_up]:
        yield Violation("call in a cancelled run", listed((a.socket, a.input) for a in added))
    left = observed.joins | {name for name in WAITING_WORK if observed.rows.get(name)}
    latest = {
        name for name in observed.joins if trial.flow.nodes[name].join.get("mode") == "latest"
    }
    if latest and trial.uncancelled_runs:  # later runs use its values
        left -= {*latest, "slot"}
    if left:
        yield Violation("wait in a cancelled run", ", ".join(sorted(left)))


def after_giving_up(before: Observed, observed: Observed) -> Iterator[Violation]:
    """No call that has started runs again."""
    started = {attempt.call for attempt in before.attempts}
    later = observed.attempts[len(before.attempts) :]
    if again := [attempt.socket for attempt in later if attempt.call in started]:
        yield Violation("call runs after it was given up", ", ".join(again))


def nothing_runs_again(observed: Observed) -> Iterator[Violation]:
    """What holds after a retry also if its result is unspecified."""
    counts = Counter((a.socket, a.call) for a in observed.attempts if a.succeeded)
    if again := sorted(socket for (socket, _), count in counts.items() if count > 1):
        yield Violation("call ran again", ", ".join(again))


def unmet(subject: str, about: object, claims: Claims) -> Iterator[Violation]:
    """Yield a violation for each claim whose value is false."""
    for name, holds in claims:
        if not holds:
            yield Violation(f"wrong {subject}: {name}", str(about)[:900])


def listed(calls: Iterable[tuple[str, str]]) -> str:
    return "; ".join(f"{socket} <- {text}" for socket, text in sorted(calls)[:4])


def _ledger(expected: Expected, observed: Observed) -> Iterator[Violation]:
    found = Counter((a.socket, a.input) for a in observed.attempts if a.succeeded)
    missing = expected.ledger - found
    extra = found - expected.ledger - expected.possible
    for choice in expected.choices:
        own = [call for call in extra.elements() if call[0] == choice.socket]
        taken = [call for call in own if call[1] in choice.inputs][: choice.most]
        extra -= Counter(taken)
        if not any(call in found for call in ((choice.socket, text) for text in choice.inputs)):
            missing[choice.socket, f"one of {sorted(choice.inputs)}"] += 1
        elif len(taken) < choice.least and len(expected.choices) == 1:
            missing[choice.socket, f"{choice.least} of {sorted(choice.inputs)}"] += 1
    if missing and extra:
        detail = f"expected {listed(missing.elements())}\ngot {listed(extra.elements())}"
        is_description = all(text.startswith("!") for _, text in [min(missing), min(extra)])
        yield Violation("wrong input of an error plug" if is_description else "wrong input", detail)
    elif missing:
        yield Violation("missing call", listed(missing.elements()))
    elif extra:
        is_repeat = all(call in expected.ledger for call in extra)
        yield Violation("call ran again" if is_repeat else "extra call", listed(extra.elements()))


def _comes_before(first: Position, second: Position) -> bool:
    for one, other in zip(first, second, strict=False):
        if one != other:
            return one.call is other.call and (one.index or 0) < (other.index or 0)
    return False


def _is_in_order(required: list[Any], found: list[str]) -> bool:
    texts = list(map(values.text, required))
    if not isinstance(required, Gathered):
        return texts == found
    places = {
        t: place for t, place in zip(texts, required.positions, strict=True) if texts.count(t) == 1
    }
    ordered = [places[text] for text in found if text in places]
    return not any(_comes_before(later, earlier) for earlier, later in combinations(ordered, 2))


def _list_order(expected: Expected, observed: Observed) -> Iterator[Violation]:
    for attempt in (a for a in observed.attempts if a.lists and a.succeeded):
        candidates = [
            arguments
            for socket, arguments in expected.lists
            if (socket, values.input_text(arguments)) == (attempt.socket, attempt.input)
        ]
        if candidates and not any(
            all(_is_in_order(arguments[name], found) for name, found in attempt.lists.items())
            for arguments in candidates
        ):
            yield Violation("order of a list", f"{attempt.socket} <- {attempt.lists}")


def _failures(expected: Expected, observed: Observed) -> Iterator[Violation]:
    """Healthy functions cause no failure."""
    allowed = {*expected.failures, *expected.possible_failures, *expected.reported_failures}
    for name, kind in observed.failures:
        if (name, kind) not in allowed:
            yield Violation(f"false failure ({kind})", f"{name}: {observed.messages[name, kind]}")


def _recorded_failures(trial: Trial, expected: Expected, observed: Observed) -> Iterator[Violation]:
    for (name, kind), count in () if trial.is_repaired else expected.failures.items():
        node = trial.flow.nodes[name]
        most = count + expected.possible_failures[name, kind] + _passed_on(expected, name, kind)
        if not node.steps and not count <= observed.failures[name, kind] <= most:
            detail = f"{name}: {observed.failures[name, kind]} instead of {count}"
            yield Violation(f"number of failures ({kind})", detail)


def _passed_on(expected: Expected, name: str, kind: str) -> int:
    """Return how many calls of a task may fail with a failure that a handler has passed on."""
    return sum(
        task == name and kind in kinds
        for composition in expected.compositions
        for (task, _), kinds in composition.passed_on.items()
    )


def _counted_outputs(trial: Trial, observed: Observed) -> Iterator[Violation]:
    """The record of a stream counts each value once for each plug, whichever attempt has passed it on."""
    flow = trial.flow
    steps = {name for node in flow.nodes.values() for name in node.called}
    for attempt in observed.attempts:
        if attempt.succeeded and attempt.call in observed.outputs and attempt.socket not in steps:
            plugs = flow.leaving(attempt.socket, "result")
            chooses = bool(flow.nodes[attempt.socket].routes)
            least = len(attempt.outputs) * (1 if chooses else len(plugs))
            # The end of the stream is a further message to each gather and join.
            ends = sum(bool(plug.gather or plug.argument) for plug in flow.reach(plugs))
            # A value that chooses its plug is an absence for those behind the other plugs.
            most = least + ends * (1 + chooses * len(attempt.outputs))
            # A gather that the values cannot reach gets an absence for each, and the end.
            gathers = [plug for plug in flow.plugs if plug.gather == attempt.socket]
            unreached = [plug for plug in gathers if plug not in flow.reach(plugs)]
            most += len(unreached) * (len(attempt.outputs) + 1)
            if not least <= (found := observed.outputs[attempt.call]) <= most:
                yield Violation(
                    "number of outputs", f"{attempt.socket}: {found} instead of {least}"
                )


def _waiting(expected: Expected, observed: Observed) -> Iterator[Violation]:
    if left := observed.joins - expected.may_wait:
        yield Violation("wait at rest", ", ".join(sorted(left)))
    if hidden := expected.must_wait - observed.joins:
        yield Violation("wait is not listed", ", ".join(sorted(hidden)))
    allowed = {"slot"} if expected.may_wait or expected.keeps_absences else set()
    if expected.may_wait or expected.has_losses:
        allowed |= set(observed.rows) - set(WAITING_WORK)
    if rows := {name: count for name, count in observed.rows.items() if name not in allowed}:
        yield Violation("rows at rest", str(rows))


def _partial(trial: Trial, expected: Expected, observed: Observed) -> Iterator[Violation]:
    """A run that omitted a value has a record of that, and a run without a loss has none."""
    if observed.omitted and not expected.has_losses:
        yield Violation("whole run is partial", ", ".join(sorted(observed.omitted)))
    entries = {send.target for send in trial.flow.sends}
    has_one_entry = sum(trial.flow.nodes[name].kind != "program" for name in entries) == 1
    required = len(expected.partial) if has_one_entry else min(len(expected.partial), 1)
    if len(observed.omitted) < required:
        yield Violation("partial run is not marked", f"{len(observed.omitted)} of {required} runs")

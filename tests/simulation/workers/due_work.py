"""The law that due work moves.

A call is due when the functions before it in its run have ended. Unless a rule of its recipe holds it back, it does not wait
while all executors are idle. And a flow never comes to rest with messages that no worker takes.
"""

from collections.abc import Iterator, Mapping, Sequence
from math import inf

from tests.simulation.functions import Attempt
from tests.simulation.graph import Flow, Node
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial

IDLE_LIMIT = 8.0
"""Seconds for which due work may wait while no function runs: more than any polling takes, and less than any drawn rule."""
MOST_STEPS = 4000
"""Steps after which a function must have started, or the flow have come to rest."""
LATE = "due call waits"
STOPPED = "due work has stopped"
_RUN_NO_FUNCTION = ("approval", "schema", "data", "program")

Span = tuple[float, float]


def stopped(waiting: Mapping[str, int]) -> Violation:
    return Violation(STOPPED, ", ".join(f"{place}: {waiting[place]}" for place in sorted(waiting)))


def late_calls(trial: Trial, since: float) -> Iterator[Violation]:
    """Judge the calls that have started after a moment, at which the user may have acted."""
    attempts = sorted([*trial.ledger.read(), *trial.ledger.lost()], key=lambda own: own.start)
    idle = _idle_spans([(own.start, own.end) for own in attempts] + trial.outages, since)
    if not idle:
        return
    for name in dict.fromkeys(attempt.socket for attempt in attempts):
        unseen = unseen_before(trial.flow, name)
        if any(_has_rule(trial.flow, node) for node in unseen):
            continue
        joins_runs = any(len(node.parameters) > 1 for node in unseen)
        for index, attempt in enumerate(attempts):
            earlier = attempts[:index]
            if attempt.socket == name and not _follows_backoff(trial, attempt, earlier):
                due = _last_event(trial, attempt, earlier, in_any_run=joins_runs)
                if any(
                    min(end, attempt.start) - max(start, due) > IDLE_LIMIT for start, end in idle
                ):
                    delay = attempt.start - max(due, since)
                    yield Violation(LATE, f"{name} <- {attempt.input}: after {delay:.0f} s")
                    break


def _idle_spans(busy: Sequence[Span], since: float) -> list[Span]:
    spans = []
    for start, end in sorted(busy):
        if start - since > IDLE_LIMIT:
            spans.append((since, start))
        since = max(since, end)
    return spans


def _last_event(
    trial: Trial, attempt: Attempt, earlier: Sequence[Attempt], *, in_any_run: bool
) -> float:
    """Return the time of the last send or end of a function before a call, in its run or in any."""
    sends = zip(trial.runs, trial.sent_at, strict=True)
    events = [(own.run, own.end) for own in earlier]
    events += [(run, at) for run, at in sends if at <= attempt.start]
    return max((at for run, at in events if in_any_run or run == attempt.run), default=inf)


def _follows_backoff(trial: Trial, attempt: Attempt, earlier: Sequence[Attempt]) -> bool:
    """Return whether it is a retry, or reports a retry that was lost before it wrote a line."""
    nodes = trial.flow.nodes
    retried = [own for own in earlier if not own.succeeded and "retry" in nodes[own.socket].keys]
    if any(own.call == attempt.call for own in retried):
        return True

    # The ledger has an attempt that a timeout has interrupted as a success.
    is_repeated = any(own.call == attempt.call for own in earlier)
    if is_repeated and {"timeout", "retry"} <= nodes[attempt.socket].keys.keys():
        return True

    socket, kind, *_ = attempt.failure or ("", "")
    sockets = {own.socket for own in retried if own.run == attempt.run}
    return kind == "interrupted" and trial.name_of(socket) in sockets


def unseen_before(flow: Flow, name: str) -> list[Node]:
    """Return a socket, and those before it that a message can pass without a line in the ledger."""
    found = [flow.nodes[name]]
    for node in found:  # grows during the iteration
        found += [own for own in _directly_unseen(flow, node) if all(own is not f for f in found)]
    return found


def _directly_unseen(flow: Flow, node: Node) -> Iterator[Node]:
    entering = flow.entering(node.name)
    if len(node.parameters) > 1 or any(plug.gather for plug in entering):
        # It also waits for the news that a branch has ended, which passes all sockets of that branch.
        yield from _ancestors(flow, node)
    for plug in entering:
        source = flow.nodes[plug.source]
        if plug.on == "error":  # a call can fail before its function runs
            yield from (source, *steps_of(flow, source))
        yield from filter(_runs_no_function, (source, *steps_of(flow, source)))
    for caller in callers_of(flow, node):
        steps = steps_of(flow, caller)
        yield from filter(_runs_no_function, (caller, *steps))
        # After a crash, such a step can fail although its function has not run.
        if flow.cluster and flow.cluster.crashes:
            yield from (step for step in steps if "at_most_once" in step.keys)


def _runs_no_function(node: Node) -> bool:
    return node.kind in _RUN_NO_FUNCTION or node.is_canvas_processor or node.role == "polls"


def _ancestors(flow: Flow, node: Node) -> Iterator[Node]:
    for other in flow.nodes.values():
        names = [other.name]
        for name in names:  # grows during the iteration
            names += {plug.target for plug in flow.leaving(name)} - set(names)
        if node.name in names[1:]:
            yield from (other, *steps_of(flow, other))


def steps_of(flow: Flow, node: Node) -> list[Node]:
    """Return the steps of its canvas or composition, at any depth."""
    names = list(node.called)
    for name in names:  # grows during the iteration
        names += [step for step in flow.nodes[name].called if step not in names]
    return [flow.nodes[name] for name in names]


def callers_of(flow: Flow, node: Node) -> list[Node]:
    return [own for own in flow.nodes.values() if any(step is node for step in steps_of(flow, own))]


def _has_rule(flow: Flow, node: Node) -> bool:
    """Return whether the calls of a socket can wait for a time, a person, or room for their outputs."""
    keys = node.keys
    return (
        node.kind == "approval"
        or bool({"rate", "limit", "debounce"} & keys.keys())
        or "timeout" in node.join
        or keys.get("batch", {}).get("wait") == "linger"
        or any("delay" in (*plug.keys, *plug.options) for plug in flow.entering(node.name))
        or any(send.is_delayed for send in flow.sends if send.target == node.name)
        or _has_back_pressure(flow, node)
        or any(map(_is_timed, (node, *callers_of(flow, node))))
    )


def _is_timed(node: Node) -> bool:
    return any(part.form in ("delay", "deadline") for part in node.parts)


def _has_back_pressure(flow: Flow, node: Node) -> bool:
    """Return whether it sends calls to a queue with a `max_length`: over a plug, or as the next steps."""
    plugs = flow.leaving(node.name)
    called = [flow.nodes[plug.target] for plug in plugs if plug.on == "send" or flow.is_link(plug)]
    called += [step for own in (node, *callers_of(flow, node)) for step in steps_of(flow, own)]
    return any("max_length" in own.keys.get("queue", {}) for own in (*plugs, *called))

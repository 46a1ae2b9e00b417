"""The law for refusals: `plan` refuses a flow only for one of these reasons, and only if it applies."""

from collections.abc import Callable, Iterator

from tests.simulation.graph import Flow, Plug
from tests.simulation.laws import Violation


def _is_unreachable(flow: Flow, plug: Plug) -> bool:
    return bool(plug.gather) and plug not in flow.reach(flow.leaving(plug.gather))


def _gathers_into_keyed_join(flow: Flow, plug: Plug) -> bool:
    join = flow.nodes[plug.target].join
    return bool(plug.gather) and ("timeout" in join or join.get("by", "run") != "run")


def _gathers_into_wait(flow: Flow, plug: Plug) -> bool:
    return bool(plug.gather) and "wait" in flow.nodes[plug.target].keys


def _limits_stream(flow: Flow, plug: Plug) -> bool:
    return flow.nodes[plug.source].is_stream and "max_length" in plug.keys.get("queue", {})


def _limits_canvas(flow: Flow, plug: Plug) -> bool:
    target = flow.nodes[plug.target]
    return bool(target.steps) and "concurrency" in target.keys.get("limit", {})


def _has_twin(flow: Flow, plug: Plug) -> bool:
    return sum(other.target == plug.target for other in flow.leaving(plug.source)) > 1


REASONS: dict[str, Callable[[Flow, Plug], bool]] = {
    "nothing flows from": _is_unreachable,
    "which gathers do not follow": _gathers_into_keyed_join,
    "gets their values by position": _gathers_into_wait,
    "would block the processor": _limits_stream,
    "has no effect on a canvas": _limits_canvas,
    "is a duplicate of": _has_twin,
    "is already used by another plug": _has_twin,
}
"""By a part of their message, with the condition for a plug that causes them."""


def violations(flow: Flow, refusal: str) -> Iterator[Violation]:
    conditions = [condition for text, condition in REASONS.items() if text in refusal]
    if not any(condition(flow, plug) for condition in conditions for plug in flow.plugs):
        yield Violation("false refusal", refusal)

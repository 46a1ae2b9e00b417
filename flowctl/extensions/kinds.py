"""The kinds of extensions: their entry points, inputs, built-in ones, and checks of results."""

import re
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from flowctl.base.text.formatting import one_line, plural, printable
from flowctl.extensions import placement, scaling
from flowctl.model.networks.naming import LABEL_KEY

MOST_FACTS = 50
LONGEST_TEXT = 300
"""Characters of a fact, a reason or a cause."""


class Kind(NamedTuple):
    """A kind of extension."""

    name: str
    """As it is stored."""
    noun: str
    group: str
    accept: Callable[[Any, Any], Any]
    """Takes a result and its input, and returns the result in plain form or raises ValueError."""
    input: type[Any] | None = None
    built_in: Mapping[str, Callable[[Any], Any]] = {}
    """The first is the default, and replaces faulty ones."""


def line(text: str) -> str:
    """Return a text of an extension as one short line that is safe to store and show."""
    return printable(one_line(text, LONGEST_TEXT))


def _unexpected(result: Any, expected: str) -> ValueError:
    return ValueError(f"returned {one_line(repr(result))}, expected {expected}")


def _is_count(value: Any) -> bool:
    return type(value) is int and value >= 0


def _check_placement(result: Any, request: placement.PlacementRequest) -> dict[str, int]:
    if not isinstance(result, dict) or not all(map(_is_count, result.values())):
        raise _unexpected(result, "numbers of executors by host name")
    rooms = {host.name: host.room for host in request.hosts}
    for name, count in result.items():
        if name not in rooms:
            raise ValueError(f'chose "{one_line(name)}", which is not among the allowed hosts')
        if count > rooms[name]:
            executors = plural(count, "executor")
            raise ValueError(f"placed {executors} on {name}, which has room for {rooms[name]}")
    if (total := sum(result.values())) > request.executors:
        raise ValueError(f"placed {plural(total, 'executor')} instead of {request.executors}")
    return {name: count for name, count in result.items() if count}


def _check_concurrency(result: Any, _load: scaling.Load) -> int:
    if not _is_count(result):
        raise _unexpected(result, "a whole number, 0 or more")
    return int(result)


def _check_facts(result: Any, _input: None) -> dict[str, str]:
    if not isinstance(result, dict) or len(result) > MOST_FACTS:
        raise _unexpected(result, f"at most {MOST_FACTS} values by label")
    for key, value in result.items():
        if not re.fullmatch(LABEL_KEY, key):
            raise _unexpected(key, "a label of letters, digits and ._/-")
        if not isinstance(value, str | int | float) or line(str(value)) != str(value):
            raise _unexpected(value, f"a number, a boolean or a short line of text for {key}")
    return {
        key: str(value).lower() if isinstance(value, bool) else str(value)
        for key, value in result.items()
    }


def _check_reason(result: Any, _input: None) -> str:
    if not isinstance(result, str | None):
        raise _unexpected(result, "None, or the reason why the host is unhealthy")
    return line(result or "")


STRATEGY = Kind(
    "strategy", "placement strategy", "flowctl.placement_strategies", _check_placement,
    placement.PlacementRequest, {"balanced": placement.balanced, "efficient": placement.efficient},
)  # fmt: skip
POLICY = Kind(
    "policy", "scaling policy", "flowctl.scaling_policies", _check_concurrency,
    scaling.Load, {"backlog": scaling.backlog, "cpu": scaling.cpu},
)  # fmt: skip
FACTS = Kind("facts", "source of facts", "flowctl.host_facts", _check_facts)
CHECK = Kind("check", "health check", "flowctl.health_checks", _check_reason)
KINDS = {kind.name: kind for kind in (STRATEGY, POLICY, FACTS, CHECK)}

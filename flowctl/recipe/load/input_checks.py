"""Checks the input of a call against its socket's schemas, for workers and the HTTP API. Pure."""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

import msgspec

from flowctl.model.calls.messages import Failure
from flowctl.model.networks.flow import Argument, SocketSpec
from flowctl.recipe.syntax.json_schema import Contract, Violation

_MAX_VIOLATIONS = 5
"""Violations in the message of a failure; its details contain more."""
_contract = lru_cache(maxsize=1000)(Contract)


def values_by_name(
    spec: SocketSpec, arguments: Sequence[Argument], value: Any, *, is_named: bool
) -> Mapping[str, Any]:
    """Return the values of an input by argument name; the whole input has an empty name."""
    if is_named:
        return {**value, "": value} if isinstance(value, dict) else {"": value}
    names = [argument.name for argument in arguments]
    if spec.wait_all and isinstance(value, list):
        return {"": value, **dict(zip(names, value, strict=False))}
    # Before an executor has reported the function, a single schema may refer to a single argument.
    first = names[0] if names else next(iter(spec.schemas))
    return {"": value, first: value}


def violations(spec: SocketSpec, values: Mapping[str, Any]) -> list[Violation]:
    """Return how values, by argument name, violate the schemas of a socket."""
    return [
        violation
        for name, text in spec.schemas.items()
        if name in values
        for violation in _contract(text).violations(values[name], name)
    ]


def schema_failure(all_violations: Sequence[Violation]) -> Failure:
    """Return the failure of a call whose input has these violations."""
    shown = "; ".join(map(str, all_violations[:_MAX_VIOLATIONS]))
    more = len(all_violations) - _MAX_VIOLATIONS
    message = shown + (f"; and {more} more" if more > 0 else "")
    return Failure(type="schema", message=message, details=msgspec.to_builtins(all_violations))

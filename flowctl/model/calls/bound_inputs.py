"""The input of a step that has own arguments beside the result of the step before it."""

from collections.abc import Sequence

import msgspec

from flowctl.base import decoding
from flowctl.model.calls.values import ARGUMENTS, Value
from flowctl.model.networks.flow import Argument

_FILLED = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD", "KEYWORD_ONLY")


class _Bound(msgspec.Struct):
    """The body of an input with bound values."""

    input: msgspec.Raw = msgspec.Raw(b"null")
    args: list[msgspec.Raw] = []
    named: dict[str, msgspec.Raw] = {}


def named_arguments(bound: Value, arguments: Sequence[Argument]) -> Value:
    """Return the arguments of the task, by their names, for an input with bound values."""
    given = decoding.decode(bound.body, _Bound)
    names = [argument.name for argument in arguments if argument.kind in _FILLED]
    values = dict(zip(names, given.args, strict=False)) | given.named
    free = [name for name in names if name not in values]
    if free and not given.args:
        values[free[0]] = given.input
    return Value(msgspec.json.encode(values), ARGUMENTS)

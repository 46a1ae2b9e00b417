"""The table of functions that a socket may run."""

from collections.abc import Iterable
from datetime import datetime

from flowctl.output.render.basics.table import Field, Table, build
from flowctl.recipe.syntax.functions import Function

_STARS = {"VAR_POSITIONAL": "*", "VAR_KEYWORD": "**"}


def signature(function: Function) -> str:
    """Return the parameters as in a signature, the optional ones in brackets."""
    parameters = []
    for argument in function.arguments:
        name = _STARS.get(argument.kind, "") + argument.name
        parameters.append(f"[{name}]" if argument.has_default else name)
    return ", ".join(parameters)


def kind(function: Function) -> str:
    """Return `async`, `generator`, both, or `plain`."""
    kinds = [("async", function.is_async), ("generator", function.is_generator)]
    return " ".join(name for name, holds in kinds if holds) or "plain"


FUNCTIONS = (
    Field("name"),
    Field("parameters", signature),
    Field("needs", lambda function: list(function.needs())),
    Field("kind", kind),
    Field("line", right=True),
    Field("doc"),
)


def functions(listed: Iterable[Function], now: datetime) -> Table:
    """Return a table of functions."""
    return build("functions", FUNCTIONS, list(listed), now)

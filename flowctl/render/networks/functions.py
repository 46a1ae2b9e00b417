"""The table of functions that a socket may run."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from flowctl.recipe.syntax.functions import Function
from flowctl.render.basics.table import Field, Table, build

_STARS = {"VAR_POSITIONAL": "*", "VAR_KEYWORD": "**"}


def signature(function: Function) -> str:
    """Return the parameters as in a signature, the optional ones in brackets."""
    words = []
    for argument in function.arguments:
        word = _STARS.get(argument.kind, "") + argument.name
        words.append(f"[{word}]" if argument.has_default else word)
    return ", ".join(words)


def kind(function: Function) -> str:
    """Return `async`, `generator`, both, or `plain`."""
    words = [("async", function.is_async), ("generator", function.is_generator)]
    return " ".join(word for word, holds in words if holds) or "plain"


FUNCTIONS = (
    Field("name"),
    Field("parameters", signature),
    Field("needs", lambda function: list(function.needs())),
    Field("kind", kind),
    Field("line", right=True),
    Field("doc"),
)


def functions(found: Iterable[Function], now: datetime) -> Table:
    """Return a table of functions."""
    return build("functions", FUNCTIONS, list(found), now)

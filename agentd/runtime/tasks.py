"""Functions, how their parameters are filled, and what a call may use beside its input.

`call` and `form` are the head of the CALL frame (`wire.py`). With `named`, the input is an object
of arguments; with `args`, a list of them; otherwise it is the first argument.
"""

from __future__ import annotations

import inspect
import sys
import types
from collections.abc import Callable
from typing import Any, NoReturn

from .values import Fault, encode
from .wire import EMIT

OFFERED = ("plugs", "output", "routes", "context", "emit")
"""Parameters with these names are filled by the executor, never from the input."""


class Task:
    """A function, and how its parameters are filled."""

    result_schema = ""
    """The JSON Schema of the result, if the task is typed."""
    module = ""
    """What is recorded as its module, if not that of its processor."""
    is_typed = False
    """Whether converters read its input and write its results."""
    reads_json = False
    """Whether it gets only the JSON of its input, without the types that marks name."""
    keeps_digits = False
    """Whether a number of its input may become a `Decimal` or be written (`written_numbers.py`)."""
    declared: Any = None
    """The `flowctl.Task`, if an app declared it."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        parameters = parameters_of(function)
        self.is_async = inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(
            function
        )

        names = {parameter.name for parameter in parameters}
        self.offers = tuple(name for name in OFFERED if name in names)
        data = [parameter for parameter in parameters if parameter.name not in OFFERED]
        self.arguments = [describe(position, parameter) for position, parameter in enumerate(data)]

        self._single = [
            parameter.name for parameter in data if parameter.kind is parameter.POSITIONAL_ONLY
        ]
        self._optional = all(
            parameter.default is not parameter.empty or parameter.kind is parameter.VAR_KEYWORD
            for parameter in data
        )

        leads = bool(data) and parameters[0].name in OFFERED
        leads = leads and data[0].kind is data[0].POSITIONAL_OR_KEYWORD
        self._first = data[0].name if leads else ""
        """The input's parameter if an offered one precedes it: it is then passed by name."""

    def call(self, value: Any, form: dict[str, Any], offered: dict[str, Any]) -> Any:
        """Call the function with an input, in the form that the call states, and `offered`."""
        if form.get("named"):
            return self._spread(value, offered)
        if "args" in form:
            return self.function(*value, **offered)
        if value is None and self._optional:
            return self.function(**offered)
        if self._first:
            return self.function(**{self._first: value}, **offered)
        return self.function(value, **offered) if offered else self.function(value)  # faster

    def _spread(self, value: Any, offered: dict[str, Any]) -> Any:
        if not isinstance(value, dict):
            raise Fault("malformed", "the input must be an object of arguments")
        given = {**offered, **value}
        single = [given.pop(name) for name in self._single if name in given]
        return self.function(*single, **given)


def parameters_of(function: Callable[..., Any]) -> list[inspect.Parameter]:
    """Return the parameters of a function."""
    from flowctl.portable.formats.function_signatures import signature_of  # not importable earlier

    try:
        return list(signature_of(function).parameters.values())
    except (TypeError, ValueError):  # some functions written in C have no signature
        return [inspect.Parameter("args", inspect.Parameter.VAR_POSITIONAL)]


def describe(position: int, parameter: inspect.Parameter) -> dict[str, Any]:
    """Return a parameter as the worker records it."""
    many = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
    return {
        "name": parameter.name,
        "position": position,
        "kind": parameter.kind.name,
        "has_default": many or parameter.default is not parameter.empty,
    }


class Context(types.SimpleNamespace):
    """The parameter `context`: call_id, run_id, socket, attempt, network, parent, due."""

    __slots__ = ("_call", "_tags")  # not in `vars`, which programs print and store

    @property
    def tags(self) -> Any:
        """The tags of the call, as a mapping."""
        from .call_tags import CallTags  # its imports take time

        if not hasattr(self, "_tags"):
            object.__setattr__(self, "_tags", CallTags(self._call))
        return self._tags

    @property
    def due_at(self) -> Any:
        """The due time of a scheduled run in the time zone of its schedule; None in other runs."""
        from datetime import datetime

        due = vars(self).get("due")
        if not due:
            return None

        moment = datetime.fromisoformat(due)
        zone = self._call.get("due_zone")
        return moment.astimezone(_zone(zone)) if zone else moment

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError("the context cannot be changed")


def _zone(name: str) -> Any:
    from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError:
        remedy = "add the package tzdata to the requirements"
        raise Fault("value", f'the task cannot load the time zone "{name}"; {remedy}') from None


class Output(dict):  # type: ignore[type-arg]
    """The parameter `output`: a dict that can also be written to like a file."""

    def write(self, text: str) -> int:
        """Print text."""
        return sys.stdout.write(text)

    def flush(self) -> None:
        """Send a line that is not complete."""
        sys.stdout.flush()

    def show(self) -> None:
        """Print the entries of the dict."""
        for name, value in self.items():
            sys.stdout.write(f"{name}: {value}\n")


def context_of(call: dict[str, Any]) -> dict[str, Any]:
    """Return the context of a call; a SHORT_CALL replaces some values of its ROUTE."""
    replaced = zip(("call_id", "run_id", "attempt", "parent"), call.get("short", ()), strict=False)
    return {**(call.get("context") or {}), **dict(replaced)}


def _context(call: dict[str, Any]) -> Context:
    context = Context(**context_of(call))
    object.__setattr__(context, "_call", call)
    return context


MAKE: dict[str, Callable[[dict[str, Any]], Any]] = {
    "plugs": lambda call: {},
    "output": lambda call: Output(),
    "routes": lambda call: dict.fromkeys(call.get("routes") or call.get("plugs") or (), False),
    "context": _context,
    "emit": lambda call: lambda channel, value: emit(call, channel, value),
}
"""Creates the value of each parameter in `OFFERED` for a call."""


def emit(call: dict[str, Any], channel: str, value: Any) -> None:
    """Send a value to the followers of a call, on the channel `log` or `data`."""
    if channel not in ("log", "data"):
        raise ValueError(f'there is no channel "{channel}", only log and data')
    head = encode({"id": call["id"], "channel": channel})
    call["wire"].send(EMIT, head, encode(value).encode("utf-8", "replace"))

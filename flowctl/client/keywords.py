"""Divides the arguments of a socket's call into those of its function and client options.

`key`, `delay` and `timeout` are options of the client, but may also name parameters. Such a keyword
goes to the function only if that cannot run without it. With `def read(key)`, `send(key="a")`
passes an argument. With `def read(key="")`, it may mean either, and is refused.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from flowctl.client.values import given_payload, payload
from flowctl.errors import InvalidInput
from flowctl.model.calls.messages import Payload
from flowctl.model.networks.flow import Argument, Socket
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.services.control import Control
lazy from flowctl.services.networks import parameters

_POSITIONAL = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")


class _Omitted:
    def __repr__(self) -> str:
        return "..."


OMITTED: Any = _Omitted()
"""The default where None, 0 and an empty text are values for the function."""


class Invocation(NamedTuple):
    """What a socket is called with."""

    value: object
    named: Mapping[str, object]
    """The keywords for the function."""
    shared: Mapping[str, Any]
    """The keywords that have the name of an option."""


def divide(
    control: Control, socket: Socket, given: Invocation
) -> tuple[list[Payload], dict[str, Any]]:
    """Return the payloads and the options.

    Raises:
        InvalidInput: a value cannot be sent, it is not known which parameter it is for, or a
            keyword may be an option as well as an argument.
    """
    named = dict(given.named)
    options = {}
    for name, value in given.shared.items():
        if _is_for_function(control, socket, given, name):
            named[name] = value
        else:
            options[name] = value
    if not named:
        return [payload(None) if given.value is OMITTED else given_payload(given.value)], options
    arguments = _with_positional(socket, given.value, named)
    return [payload(value, argument=name) for name, value in arguments.items()], options


def _is_for_function(control: Control, socket: Socket, given: Invocation, name: str) -> bool:
    """Return whether the function needs a keyword; raise if it could merely take it."""
    known = parameters.expected(control, socket)
    parameter = _parameter_for(name, known, given)
    if parameter is None or _is_in_value(parameter, known, socket, given.value):
        return False
    is_required = socket.task is not None and parameter.name == name and not parameter.has_default
    if is_required and parameters.unfilled(control, socket, [name]):
        return True
    raise InvalidInput(
        f"{name}= may be an option of the client, or an argument of {socket.name}",
        remedy=f"write {socket.name}.options({name}=...) for the option; after it, also with None, "
        f"{name}= is an argument",
    )


def _parameter_for(name: str, known: Sequence[Argument], given: Invocation) -> Argument | None:
    """Return the parameter that would take a keyword; `**kwargs` counts in a call by keywords.

    It does not count for `timeout`, which changes neither whether nor when the function runs.
    """
    for parameter in known:
        if parameter.name == name and not parameter.kind.startswith("VAR_"):
            return parameter
    if name != "timeout" and (given.named or given.value is OMITTED):
        return next((parameter for parameter in known if parameter.kind == "VAR_KEYWORD"), None)
    return None


def _is_in_value(
    parameter: Argument, known: Sequence[Argument], socket: Socket, value: object
) -> bool:
    """Return whether the positional value fills a parameter, alone or as all arguments."""
    if value is OMITTED:
        return False
    if socket.spec.wait_all or parameter.name == _first(known):
        return True
    is_typed = socket.task is not None and bool(socket.task.result)
    is_required = not parameter.has_default
    return is_typed and is_required and isinstance(value, DICTS) and parameter.name in value


def _first(known: Sequence[Argument]) -> str:
    """Return the name of the first parameter if it is positional, else an empty text."""
    return known[0].name if known and known[0].kind in _POSITIONAL else ""


def _with_positional(socket: Socket, value: object, named: dict[str, object]) -> dict[str, object]:
    """Return all arguments by name; the positional value is the first."""
    known = parameters.reported(socket)
    first = _first(known)
    is_free = bool(first) and first not in named and not socket.spec.wait_all
    is_joined = bool(socket.spec.join.field)  # there, a value without a name fills another argument
    if value is OMITTED:
        return named
    if is_free and not is_joined:
        return {first: value, **named}
    if value is None:
        return named
    raise InvalidInput(
        "give positional or keyword arguments, not both",
        remedy=f"name all arguments of {socket.name}",
    )

"""Where the values of open runs go, and whether they fit the parameters there. Pure.

A result that waits in a list is only a part of the next input: with the `indexes` (0, 2), the
result becomes `input[0][2]`. A large value is assumed to fit, as is any doubtful one.
"""

import json
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

import msgspec

from flowctl.base import decoding
from flowctl.model.addresses import SocketName
from flowctl.model.calls.canvas import (
    BOUND,
    HANDLER,
    Funnel,
    Guard,
    Node,
    Parallel,
    Pipeline,
    Segment,
    Step,
    children,
)
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message
from flowctl.model.calls.pointers import Path
from flowctl.model.calls.values import JSON
from flowctl.model.networks.flow import Argument
from flowctl.planning.canvas import at
from flowctl.portable.converters.record_types import check_names
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.failure_values import FAILURE_MARK
from flowctl.portable.formats.references import MARK
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.portable.tasks.signatures import arguments_of
from flowctl.recipe.load.typed_contracts import contract_of

Indexes = tuple[int, ...]


class Destination(NamedTuple):
    """The input that a result becomes a part of."""

    path: Path | None
    """The node that receives it; None if it leaves the canvas."""
    indexes: Indexes


def destination_of(program: Node, path: Path, indexes: Indexes) -> Destination | None:
    """Return where the result of a position goes; None if nowhere, or in a form that is unknown.

    >>> parts = Parallel(branches=(Step(socket="a"), Step(socket="b")))
    >>> destination_of(Pipeline(steps=(parts, Step(socket="c"))), (0, 1), ())
    Destination(path=(1,), indexes=(1,))
    """
    while path:
        index = path[-1]
        path = path[:-1]
        node = at(program, path)
        is_dropped = isinstance(node, Guard) and node.always and index == HANDLER
        if is_dropped or isinstance(node, Funnel | Segment):
            return None
        if isinstance(node, Pipeline) and index + 1 < len(node.steps):
            return Destination((*path, index + 1), indexes)
        if isinstance(node, Parallel):
            indexes = (index, *indexes)
    return Destination(None, indexes)


def first_steps(node: Node) -> Iterator[Step]:
    """Yield the steps that receive the input of a node."""
    if isinstance(node, Step):
        if not (node.args or node.content_type):
            yield node
    elif isinstance(node, Parallel | Funnel):
        for branch in node.branches:
            yield from first_steps(branch)
    elif not isinstance(node, Segment):
        for child in children(node)[:1]:
            yield from first_steps(child)


def bound_misfit(step: Step, parameters: Sequence[Argument]) -> str:
    """Return why the arguments in a step of a composition do not fit; empty if they may."""
    if step.content_type not in ("", ARGUMENTS) or any(map(_takes_many, parameters)):
        return ""
    values = _by_name(step.args or step.named)
    if values is None:
        return ""
    filled = None if step.content_type else _first_free(parameters, values)
    declared = {parameter.name: parameter for parameter in parameters}
    needed = [one.name for one in parameters if not one.has_default and one is not filled]
    try:
        check_names(values, declared, needed, "argument")
    except Mismatch as error:
        return str(error)
    reasons = (value_misfit(bytes(body), declared[name]) for name, body in values.items())
    return next(filter(None, reasons), "")


def message_misfit(message: Message, parameters: Sequence[Argument]) -> str:
    """Return why the whole input of a call in a message does not fit; empty if it may."""
    if MARK in message.body or FAILURE_MARK.encode() in message.body:
        return ""
    try:
        arguments = _arguments_in(message, parameters)
    except Mismatch as error:
        return str(error)
    except ValueError, RecursionError:  # it fails with the present parameters, too
        return ""
    if arguments is None:
        return ""
    step = Step(socket=SocketName(""), args=json.dumps(arguments), content_type=ARGUMENTS)
    return bound_misfit(step, parameters)


def _arguments_in(message: Message, parameters: Sequence[Argument]) -> object:
    """Return the arguments of a message by name; None if their form is unknown."""
    if message.content_type not in (JSON, ARGUMENTS, BOUND):
        return None
    value = json.loads(without_marks(message.body))
    if message.content_type == JSON:
        return arguments_of(value, [(one.name, one.kind, one.has_default) for one in parameters])
    if message.content_type == ARGUMENTS:
        return value
    free = _first_free(parameters, value["named"])
    return {**value["named"], free.name: value["input"]} if free and not value["args"] else None


def input_parameter(step: Step, parameters: Sequence[Argument]) -> Argument | None:
    """Return the parameter that gets the previous result, if it is known."""
    values = _by_name(step.named)
    return None if values is None else _first_free(parameters, values)


def plugged_parameter(argument: str, parameters: Sequence[Argument]) -> Argument | None:
    """Return the parameter that a plug fills, unless it fills several."""
    if argument:
        return next((parameter for parameter in parameters if parameter.name == argument), None)
    needs_others = any(not parameter.has_default for parameter in parameters[1:])
    return None if needs_others else _first_free(parameters, ())


def value_misfit(body: bytes, parameter: Argument, indexes: Indexes = ()) -> str:
    """Return why JSON does not fit a parameter, or a place in its lists; empty if it may."""
    if MARK in body or (body == b"null" and parameter.has_default):
        return ""
    try:
        contract = contract_of(_schema_at(parameter.schema, indexes))
        violations = contract.violations(json.loads(without_marks(body)), parameter.name)
    except ValueError, RecursionError:  # such as a pattern that only Python can read
        return ""
    return str(violations[0]).removeprefix("/") if violations else ""


def _schema_at(text: str, indexes: Indexes) -> str:
    """Return the schema of an item of nested lists or tuples."""
    if not indexes:
        return text
    whole = schema = json.loads(text)
    for index in indexes:
        members = schema.get("prefixItems", ())
        item = members[index] if index < len(members) else schema.get("items")
        schema = item if isinstance(item, dict) else {}
    return json.dumps({**schema, "$defs": whole.get("$defs", {})})


def _by_name(text: str) -> dict[str, msgspec.Raw] | None:
    """Return the JSON of each argument; None if they are one large value."""
    try:
        values = _ARGUMENTS.decode(without_marks(text.encode()) or b"{}")
    except msgspec.DecodeError, RecursionError:
        return None
    return None if any(name.startswith("$") for name in values) else values


_ARGUMENTS = decoding.json_decoder(dict[str, msgspec.Raw])


def _first_free(parameters: Sequence[Argument], bound: Collection[str]) -> Argument | None:
    free = next((parameter for parameter in parameters if parameter.name not in bound), None)
    return None if free is None or _takes_many(free) else free


def _takes_many(parameter: Argument) -> bool:
    return parameter.kind in ("VAR_POSITIONAL", "VAR_KEYWORD")

"""Builds the recipe of decorated classes as plain values, which `flowctl export --from` writes.

The decorators leave a `Mark` on each class and function. The marks of a processor are collected in
a `Member`, and `network_values` turns the members into a recipe. An `App` shares that last step.
"""

import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from functools import partial
from typing import Any, NamedTuple

from flowctl.authoring.decorators import NETWORK, PLUGS, PROCESSOR, SOCKET, Edge, Mark
from flowctl.errors import InvalidInput
from flowctl.model.addresses import socket_name
lazy from flowctl.base.text import path_text

Values = dict[str, Any]
CANVASES = frozenset({"pipeline", "parallel", "funnel", "segment"})
"""The types of processors that call others and have no code."""


class DecoratedFunction(NamedTuple):
    """A decorated function with the arguments of its decorators."""

    name: str
    task: str
    function: object
    options: Mapping[str, Any]
    edges: tuple[Edge, ...]


class Member(NamedTuple):
    """A processor with its sockets: a decorated class, or tasks of an `App`."""

    name: str
    options: Mapping[str, Any]
    entries: tuple[DecoratedFunction, ...]
    source: Callable[[Mapping[str, Any] | None], Values]
    """Completes the declared source, if the processor has code."""


def recipe_of(cls: type) -> Values:
    """Return the recipe of a decorated network, or of a single processor, as plain values.

    Raises:
        InvalidInput: the class is not decorated, or its declarations are invalid.
    """
    network = _mark_of(cls, NETWORK)
    alone = _mark_of(cls, PROCESSOR)
    mark = network or alone
    if not mark:
        remedy = "decorate it with @network or @processor of flowctl.authoring"
        raise InvalidInput(
            f"{_class_name(cls)} is neither a network nor a processor", remedy=remedy
        )
    name = mark.name or snake(cls.__name__)
    members = list(_members_of(cls)) if network else [_member_of(name, cls, mark)]
    _refuse_repeats(cls, [member.name for member in members])
    return network_values(name, network.options if network else {}, members)


def network_values(
    name: str,
    options: Mapping[str, Any],
    members: list[Member],
    plugs: Iterable[tuple[object, Edge]] = (),
) -> Values:
    """Return the recipe of a network.

    `plugs` are those that no decorator declares, with their sources.
    """
    values = {
        "version": 1,
        "network": name,
        **options,
        "processors": {member.name: _processor_values(member, members) for member in members},
        "plugs": [_plug_values(*edge, members) for edge in (*_declared_edges(members), *plugs)],
    }
    return {key: _plain_value(value) for key, value in values.items()}


def _plain_value(value: object) -> object:
    """Return options with a `timedelta` as seconds, a `datetime` as text, exceptions by name.

    >>> _plain_value({"retry": {"cap": timedelta(minutes=2)}})
    {'retry': {'cap': 120.0}}
    """
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, datetime):
        return (value if value.tzinfo else value.astimezone()).isoformat()
    if isinstance(value, type) and issubclass(value, BaseException):
        return f"{value.__module__}.{value.__qualname__}".removeprefix("builtins.")
    if isinstance(value, Mapping):
        return {key: _plain_value(item) for key, item in value.items()}
    return [_plain_value(item) for item in value] if isinstance(value, list | tuple) else value


def _refuse_repeats(cls: type, names: list[str]) -> None:
    for index, name in enumerate(names):
        if name in names[:index]:
            raise InvalidInput(f'{_class_name(cls)} has two objects named "{name}"')


def snake(name: str) -> str:
    """Convert the name of a class to a name in a recipe.

    >>> snake("OrderParser"), snake("HTTPGate"), snake("Shop2")
    ('order_parser', 'http_gate', 'shop2')
    """
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", name).lower()


def import_location_of_class(cls: type) -> tuple[str, str]:
    """Return the folder from which a class can be imported, and its `module:Class`.

    Raises:
        InvalidInput: other processes cannot import it.
    """
    folder, module = import_location(cls.__module__, _class_name(cls))
    if "." in cls.__qualname__:
        raise InvalidInput(
            f"{_class_name(cls)} is not at the top level of its module", remedy="move it there"
        )
    return folder, f"{module}:{cls.__name__}"


def import_location(loaded: str, title: str) -> tuple[str, str]:
    """Return the import folder and import name of the loaded module that contains `title`.

    Raises:
        InvalidInput: the module has no file.
    """
    module = sys.modules.get(loaded)
    file = getattr(module, "__file__", None)
    if module is None or not file:
        remedy = "move it to a file, or give its source: source={...}"
        raise InvalidInput(f"{title} is not in a file that workers can import", remedy=remedy)
    name = _module_name(module, file)
    folder = path_text.split(file)[0]
    above = name.split(".") if _is_package(file) else name.split(".")[1:]
    for _ in above:
        folder = path_text.split(folder)[0]
    return folder or ".", name


def _module_name(module: Any, file: str) -> str:
    """Return the import name of a module; that of the main program is `__main__` here."""
    if module.__name__ != "__main__":
        return str(module.__name__)
    spec = getattr(module, "__spec__", None)
    return str(spec.name) if spec else path_text.split(file)[1].removesuffix(".py")


def _is_package(file: str) -> bool:
    return path_text.split(file)[1] == "__init__.py"


def _mark_of(cls: type, key: str) -> Mark | None:
    """Return the mark of a class; marks are not inherited."""
    if not isinstance(cls, type):
        raise InvalidInput(f"{cls!r} is not a class")
    mark = vars(cls).get(key)
    return mark if isinstance(mark, Mark) else None


def _members_of(cls: type) -> Iterator[Member]:
    """Yield the processors of a network, named after its attributes."""
    for attribute, value in _attributes_with_inherited(cls).items():
        if isinstance(value, type) and (mark := _mark_of(value, PROCESSOR)):
            yield _member_of(mark.name or attribute, value, mark)


def _member_of(name: str, cls: type, mark: Mark) -> Member:
    entries = tuple(_decorated_functions(cls))
    _refuse_repeats(cls, [entry.name for entry in entries])
    options = {"description": _first_line(cls), **mark.options}
    return Member(name, options, entries, partial(_source_values, cls))


def _attributes_with_inherited(cls: type) -> dict[str, Any]:
    attributes: dict[str, Any] = {}
    for parent in reversed(cls.__mro__):
        attributes.update(vars(parent))
    return attributes


def _decorated_functions(cls: type) -> Iterator[DecoratedFunction]:
    for attribute, value in _attributes_with_inherited(cls).items():
        function = getattr(value, "__func__", value)
        mark = getattr(value, SOCKET, None) or getattr(function, SOCKET, None)
        edges = getattr(value, PLUGS, ()) or getattr(function, PLUGS, ())
        if isinstance(value, type) or not (mark or edges):
            continue
        if not isinstance(mark, Mark):
            raise InvalidInput(
                f"{_class_name(cls)}.{attribute} has a plug but is not a socket",
                remedy="add @socket",
            )
        yield DecoratedFunction(
            mark.name or attribute, attribute, function, mark.options, tuple(edges)
        )


def _processor_values(member: Member, members: list[Member]) -> Values:
    options = dict(member.options)
    description = options.pop("description", "")
    is_canvas = options.get("type") in CANVASES
    is_network = "network" in options

    for key in options.keys() & {"steps", "final"}:
        options[key] = _step_value(f"{member.name}.{key}", options[key], members)

    declared_source = options.pop("source", None)
    # A canvas has no code, and its sockets are implicit; so are those of a network.
    sockets = dict(options.pop("sockets", {})) | {
        entry.name: {**({} if is_canvas else {"task": entry.task}), **entry.options}
        for entry in member.entries
    }

    source = {} if is_canvas or is_network else member.source(declared_source)
    return {
        **({"source": source} if source else {}),
        **options,
        **({"description": description} if description else {}),
        **({} if is_network else {"sockets": sockets}),
    }


def _step_value(where: str, declaration: object, members: list[Member]) -> object:
    """Return a step, or a list of steps, as in a recipe."""
    if isinstance(declaration, list | tuple):
        return [_step_value(where, part, members) for part in declaration]
    return _socket_of_function(f"{where} has a step to", declaration, members)


def _first_line(cls: type) -> str:
    lines = (cls.__doc__ or "").strip().splitlines()
    return lines[0].strip() if lines else ""


def _source_values(cls: type, declaration: Mapping[str, Any] | None) -> Values:
    if declaration is None:
        folder, module = import_location_of_class(cls)
        return {"path": folder, "module": module}
    if "module" in declaration or "command" in declaration:
        return dict(declaration)
    if "code" in declaration:
        return {"module": f"{snake(cls.__name__)}:{cls.__name__}", **declaration}
    return {**declaration, "module": import_location_of_class(cls)[1]}


def _declared_edges(members: list[Member]) -> Iterator[tuple[str, Edge]]:
    for member in members:
        for entry in member.entries:
            for edge in entry.edges:
                yield socket_name(member.name, entry.name), edge


def _plug_values(source: object, edge: Edge, members: list[Member]) -> Values:
    start = _socket_of_function("a plug leads from", source, members)
    end = _socket_of_function(f"{start} has a plug to", edge.target, members)
    values = {"from": start, "to": end, **edge.options}
    if callable(generator := values.get("gather")):
        values["gather"] = _socket_of_function(f"a plug from {start} gathers", generator, members)
    return values


def _socket_of_function(complaint: str, target: object, members: list[Member]) -> str:
    """Return the socket of the function that a plug or a step refers to.

    Raises:
        InvalidInput: no socket has the function, or several.
    """
    if isinstance(target, str):
        return target

    function = getattr(target, "__func__", target)
    sockets = [
        socket_name(member.name, entry.name)
        for member in members
        for entry in member.entries
        if entry.function is function
    ]
    if len(sockets) == 1:
        return sockets[0]

    matching_sockets = (
        f"{len(sockets)} sockets of the network" if sockets else "no socket of the network"
    )
    shown = getattr(function, "__qualname__", repr(function))
    raise InvalidInput(
        f"{complaint} {shown}, which is {matching_sockets}",
        remedy='write it as "processor.socket"',
    )


def _class_name(cls: type) -> str:
    return cls.__qualname__

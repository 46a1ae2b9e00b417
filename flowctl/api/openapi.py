"""The description of the API (OpenAPI 3.1), with an operation for each socket. Pure.

The schema of an input comes from the recipe, else from a typed task, else from the annotations in
the function's source. A task is typed if `Task.result` has a schema. In the `schemas` of a socket,
the empty key stands for the whole input.

The schemas are not only documentation: `inputs.py` refuses requests by `requires_body` and
`takes_text`.
"""

import ast
import json
import re
from collections.abc import Iterable, Mapping
from hashlib import sha256
from typing import Any

from flowctl import __version__
from flowctl.api.fixed_operations import (
    LAST_VALUE,
    PROBLEM,
    SENT_TAGS,
    VALUES,
    Schema,
    accepted_response,
    fixed_operations,
    header,
    problem,
)
from flowctl.model.addresses import queue_of
from flowctl.model.calls.joining import needs, takes
from flowctl.model.networks.flow import Argument, Socket, Task
from flowctl.services.calls.streams import is_stream

_TYPES: Mapping[str, Schema] = {
    "int": {"type": "integer"},
    "float": {"type": "number"},
    "str": {"type": "string"},
    "bytes": {"type": "string", "format": "binary"},
    "bool": {"type": "boolean"},
    "None": {"type": "null"},
    "dict": {"type": "object"},
    "Mapping": {"type": "object"},
    # Code generators refuse arrays without `items`.
    **{
        name: {"type": "array", "items": {}}
        for name in ("list", "tuple", "set", "Sequence", "Iterable")
    },
}
"""Schemas of annotations; others accept any value."""
_POSITIONAL = frozenset({"POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD"})
_COMPONENTS = "#/components/schemas/"
_DEFINITIONS = ("$defs", "definitions")


def document(sockets: Iterable[Socket], server: str = "/") -> Schema:
    """Return the description of the API with these sockets."""
    sockets = list(sockets)
    paths = fixed_operations()
    names = _operation_ids(sockets, paths)
    schemas = {"Problem": _PROBLEM_SCHEMA, "Accepted": _ACCEPTED_SCHEMA, "Listing": _LISTING_SCHEMA}

    for socket in sockets:
        path = f"/v1/networks/{socket.network}/sockets/{socket.name}"
        paths[path] = {"post": _call_of(socket, names[socket.id], schemas)}

    return {
        "openapi": "3.1.0",
        "info": {"title": "flowctl", "version": __version__},
        "servers": [{"url": server}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "responses": {
                "problem": problem("An error, with the remedy if there is one"),
            },
            "schemas": schemas,
        },
    }


_PROBLEM_SCHEMA: Schema = {
    "type": "object",
    "required": ["title", "status", "detail"],
    "properties": {
        "type": {"type": "string"},
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "detail": {"type": "string"},
        "remedy": {"type": "string"},
        "code": {"type": "integer", "description": "The exit code of flowctl for this error"},
        "kind": {"type": "string", "description": "The type of the exception of a failed call"},
        "call": {"type": "string", "description": "ID of the call, if one was accepted"},
        "result": {
            "type": "string",
            "description": "Address of the result of a call that continues",
        },
    },
}
_ACCEPTED_SCHEMA: Schema = {
    "type": "object",
    "required": ["call", "result"],
    "properties": {
        "call": {"type": "string", "description": "ID of the call"},
        "result": {"type": "string", "description": "Address of its result"},
    },
}
_LISTING_SCHEMA: Schema = {
    "type": "object",
    "required": ["version", "kind", "items"],
    "properties": {
        "version": {"type": "integer"},
        "kind": {"type": "string"},
        "items": {"type": "array", "items": {"type": "object"}},
    },
}


def _operation_ids(sockets: Iterable[Socket], fixed: Mapping[str, Schema]) -> dict[str, str]:
    """Return a name for the operation of each socket, by the ID of the socket.

    Code generators turn them into names of functions, such as `priceTotal` into `price_total`. If
    those of two sockets would be the same, the older one keeps its name when the other is added.
    """
    members = [member for path in fixed.values() for member in path.values()]
    taken = {_snake(member["operationId"]) for member in members if "operationId" in member}
    names_by_socket = {}
    for socket in sorted(sockets, key=lambda socket: (socket.created_at, socket.id)):
        address = queue_of(socket.network, socket.name)
        name = re.sub(r"\W", "_", address)
        if _snake(name) in taken:
            name += f"_{sha256(address.encode()).hexdigest()[:8]}"
        taken.add(_snake(name))
        names_by_socket[socket.id] = name
    return names_by_socket


def _snake(name: str) -> str:
    """Return a name as Python clients write it.

    >>> _snake("shop_priCe__total_")
    'shop_pri_ce_total'
    """
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|_+", "_", name).strip("_").lower()


def _call_of(socket: Socket, name: str, components: dict[str, Schema]) -> Schema:
    """Return the operation that calls a socket.

    Schemas that it refers to are added to the components.
    """
    return {
        "operationId": name,
        "summary": f"Call {socket.name}",
        "tags": [socket.network],
        "parameters": [
            header("Prefer", "respond-async: return at once; wait=10: wait at most 10 seconds"),
            header(
                "Idempotency-Key",
                "Requests with the same key run the function once, while its call is on record",
            ),
            header(
                "Flowctl-Restart-Failed",
                "With Idempotency-Key: start again if its run has failed or was cancelled",
                enum=["true", "false"],
            ),
            header(
                "Flowctl-Priority",
                "Later calls of the run inherit it",
                enum=["high", "normal", "low"],
            ),
            header(
                "Flowctl-Expires",
                "The call fails unless it starts within this time, such as 5m",
                pattern="^[1-9][0-9]{0,2}[smh]?$",
            ),
            SENT_TAGS,
            *_named_parameters(socket),
            *([LAST_VALUE] if is_stream(socket) else []),
        ],
        "requestBody": _request_body(socket, name, components),
        "responses": {
            "200": VALUES
            if is_stream(socket)
            else {
                "description": "The result of the function",
                "content": _content(
                    _as_components(_input_and_result(socket)[1], f"{name}-result", components)
                ),
            },
            "202": accepted_response("The call was accepted"),
            "422": problem(
                "The input does not match the schema or the arguments; no call was made"
            ),
            "500": problem("The function failed"),
            "504": problem(
                "There is no result yet; `result` and the header Location have its address"
            ),
            "default": PROBLEM,
        },
    }


def _content(schema: Schema) -> Schema:
    """Return the media types of a value with this schema.

    Generated clients handle several types badly, so those of a value of any type are only in a
    description.
    """
    if schema == _TYPES["bytes"]:
        return {"application/octet-stream": {"schema": schema}}
    return {"application/json": {"schema": schema}}


def _request_body(socket: Socket, name: str, components: dict[str, Schema]) -> Schema:
    if _needs_named(socket):
        return {"required": True, "content": _content(_named_input(socket, name, components))}
    schema = _input_and_result(socket)[0]
    content = _content(_as_components(schema, name, components))
    if schema == _TYPES["str"]:
        content["text/plain"] = {"schema": schema}
    body: Schema = {"required": requires_body(socket), "content": content}
    if takes_text(socket):
        body["description"] = "JSON, a form, text (text/*, XML) or bytes (any other type)"
    return body


def _needs_named(socket: Socket) -> bool:
    """Return whether one value is not enough for the function of a socket."""
    return bool(socket.task and len(needs(socket.task.arguments)) > 1 and not socket.spec.wait_all)


def _named_parameters(socket: Socket) -> list[Schema]:
    """Return the parameter `named` if the function has several arguments."""
    arguments = socket.task.arguments if socket.task else ()
    if len(arguments) < 2 or socket.spec.wait_all:
        return []
    names = f" ({', '.join(takes(arguments))})" if takes(arguments) else ""
    is_required = _needs_named(socket)
    return [
        {
            "name": "named",
            "in": "query",
            "required": is_required,
            "description": f"The body is a JSON object of the arguments of the function{names}",
            "schema": {"type": "boolean", **({"default": True} if is_required else {})},
        }
    ]


def _named_input(socket: Socket, name: str, components: dict[str, Schema]) -> Schema:
    """Return the schema of the object of arguments, for a function that needs several."""
    assert socket.task is not None
    arguments = socket.task.arguments
    annotations = _task_schemas(socket.task)[0]

    annotations = {
        key: _as_components(schema, f"{name}.{key}", components)
        for key, schema in annotations.items()
    }
    declared = {
        key: _as_components(_parse_schema(text), f"{name}.{key}" if key else name, components)
        for key, text in socket.spec.schemas.items()
    }

    names = [argument.name for argument in arguments if not argument.kind.startswith("VAR_")]
    schema = {
        "type": "object",
        "properties": {key: declared.get(key, annotations.get(key, {})) for key in names},
        "required": [argument.name for argument in arguments if not argument.has_default],
        "additionalProperties": not takes(arguments),
    }
    return {"allOf": [schema, declared[""]]} if "" in declared else schema


def requires_body(socket: Socket) -> bool:
    """Return whether a request without a body cannot be a valid call."""
    if socket.task and socket.task.result:
        return not all(argument.has_default for argument in socket.task.arguments)
    # `type` is one name or a list of names; a schema without it allows any value.
    return "null" not in _input_and_result(socket)[0].get("type", "null")


def takes_text(socket: Socket) -> bool:
    """Return whether the input of a socket can be a text, or bytes."""
    return "string" in _input_and_result(socket)[0].get("type", "string")


def _task_schemas(task: Task | None) -> tuple[dict[str, Schema], Schema]:
    """Return the schemas of the arguments and of the result: exact ones if the task is typed."""
    if task and task.result:
        schemas = {argument.name: json.loads(argument.schema) for argument in task.arguments}
        return schemas, json.loads(task.result)
    return _source_schemas(task.source if task else "")


def _input_and_result(socket: Socket) -> tuple[Schema, Schema]:
    """Return the schemas of the input and of the result; empty ones accept any value."""
    annotations, returned = _task_schemas(socket.task)
    declared = socket.task.arguments if socket.task else ()
    arguments = [argument for argument in declared if argument.kind in _POSITIONAL]
    return _input(socket, arguments, annotations), returned


def _input(socket: Socket, arguments: list[Argument], annotations: Mapping[str, Schema]) -> Schema:
    """Return the schema of the body: from the recipe, else the first argument's annotation."""
    first = arguments[0].name if arguments else ""
    declared = socket.spec.schemas.get("") or socket.spec.schemas.get(first)
    return _parse_schema(declared) if declared else dict(annotations.get(first, {}))


def _parse_schema(text: str) -> Schema:
    schema = json.loads(text)
    if isinstance(schema, bool):  # any value, or none
        return {} if schema else {"not": {}}
    return dict(schema)


def _source_schemas(source: str) -> tuple[dict[str, Schema], Schema]:
    """Return the schemas of the annotated arguments of a function, and of its result.

    >>> _source_schemas("def total(rows: list[float], scale: int | None = 1) -> float: ...")
    ({'rows': {'type': 'array', 'items': {'type': 'number'}}, \
'scale': {'type': ['integer', 'null']}}, {'type': 'number'})
    """
    try:
        function = ast.parse(source).body[0]
    except SyntaxError, IndexError, ValueError, RecursionError:
        return {}, {}
    if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
        return {}, {}
    arguments = [*function.args.posonlyargs, *function.args.args, *function.args.kwonlyargs]
    schemas = {
        argument.arg: _annotation_schema(argument.annotation)
        for argument in arguments
        if argument.annotation
    }
    return schemas, _annotation_schema(function.returns)


def _annotation_schema(annotation: ast.expr | None) -> Schema:
    """Return the schema of one annotation; an unknown one accepts any value."""
    match annotation:
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return dict(_TYPES.get(name, {}))
        case ast.Constant(value=None):
            return {"type": "null"}
        case ast.Subscript(value=ast.Name(id=name) | ast.Attribute(attr=name), slice=inner):
            if name == "Optional":
                return _either([_annotation_schema(inner), {"type": "null"}])
            container = dict(_TYPES.get(name, {}))
            if container.get("type") == "array" and name != "tuple":
                container["items"] = _annotation_schema(inner)
            return container
        case ast.BinOp(left=left, op=ast.BitOr(), right=right):
            return _either([_annotation_schema(left), _annotation_schema(right)])
        case _:
            return {}


def _either(alternatives: list[Schema]) -> Schema:
    """Return a schema for several types, at most one of them an array; else one for any value.

    >>> _either([{"type": "array", "items": {"type": "number"}}, {"type": "null"}])
    {'type': ['array', 'null'], 'items': {'type': 'number'}}
    """
    items = [schema["items"] for schema in alternatives if "items" in schema]
    if len(items) > 1 or not all(alternatives):
        return {}
    type_names: list[str] = []
    for schema in alternatives:
        declared = schema["type"]
        type_names.extend(declared if isinstance(declared, list) else [declared])
    return {"type": type_names, **({"items": items[0]} if items else {})}


def _as_components(schema: Schema, name: str, components: dict[str, Schema]) -> Schema:
    """Return a schema for the description of the API.

    If it refers to itself, it becomes the component `name`.

    A reference such as `#/$defs/row` begins at the schema in a recipe, but at the whole document in
    a description. Code generators find only components, so each definition becomes one.
    """
    if '"$ref"' not in json.dumps(schema):
        return schema

    parts = {name: {key: value for key, value in schema.items() if key not in _DEFINITIONS}}
    component_names = {"#": name}
    for key in _DEFINITIONS:
        for definition, part in schema.get(key, {}).items():
            component = f"{name}.{re.sub('[^A-Za-z0-9_-]', '_', definition)}"
            component_names[f"#/{key}/{definition.replace('~', '~0').replace('/', '~1')}"] = (
                component
            )
            parts[component] = part

    components.update(
        (component, _relocate(part, component_names)) for component, part in parts.items()
    )
    return {"$ref": _COMPONENTS + name}


def _relocate(node: Any, places: dict[str, str]) -> Any:
    if isinstance(node, list):
        return [_relocate(child, places) for child in node]
    if not isinstance(node, dict):
        return node
    return {
        key: _relocated_reference(value, places)
        if key == "$ref" and isinstance(value, str)
        else _relocate(value, places)
        for key, value in node.items()
    }


def _relocated_reference(reference: str, places: dict[str, str]) -> str:
    """Return the new reference to a part of a schema.

    >>> _relocated_reference("#/$defs/row/items", {"#": "total", "#/$defs/row": "total.row"})
    '#/components/schemas/total.row/items'
    """
    prefixes = [place for place in places if f"{reference}/".startswith(f"{place}/")]
    if not prefixes:
        return reference
    prefix = max(prefixes, key=len)
    return _COMPONENTS + places[prefix] + reference[len(prefix) :]

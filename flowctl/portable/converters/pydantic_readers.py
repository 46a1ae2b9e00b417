"""Lets pydantic 2 read and check the JSON that it writes, where its own validator would not.

A field may be written under a name that it does not read, and a table of SQLModel skips all
validation. Both can be anywhere inside a type, so the validator is built from a changed copy of the
type's core schema.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from typing import Any

from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.converters.table_rows import is_generated, is_table, row_of

_Node = dict[str, Any]
_WITH_FIELDS = ("model-fields", "typed-dict", "dataclass-args")
_LISTS_OF_NODES = ("choices", "steps", "definitions", "fields")


def reader(adapter: Any) -> Callable[[str], Any]:
    """Return the function that validates the JSON text of a `TypeAdapter`'s values."""
    schema = dict(adapter.core_schema)
    nodes = _nodes(schema)
    if not any(map(_needs_change, nodes)):
        return adapter.validate_json  # type: ignore[no-any-return]
    changed = _changed(schema)
    # pydantic takes the existing validator of a complete class instead of the schema that it is
    # given.
    classes = {node["cls"] for node in nodes if isinstance(node.get("cls"), type)}
    complete = [cls for cls in classes if vars(cls).get("__pydantic_complete__")]
    try:
        for cls in complete:
            cls.__pydantic_complete__ = False
        return import_module("pydantic_core").SchemaValidator(changed).validate_json  # type: ignore[no-any-return]
    finally:
        for cls in complete:
            cls.__pydantic_complete__ = True


def has_tables(schema: Any) -> bool:
    """Return whether a core schema contains a table of SQLModel."""
    return any(is_table(node.get("cls")) for node in _nodes(dict(schema)))


def has_iterators(schema: Any) -> bool:
    """Return whether a core schema has a field such as `Iterable`, which writing uses up."""
    return any(node.get("type") == "generator" for node in _nodes(dict(schema)))


def json_schema(adapter: Any) -> Any:
    """Return the JSON Schema of what `reader` accepts."""

    class Generator(import_module("pydantic.json_schema").GenerateJsonSchema):  # type: ignore[misc]
        def model_fields_schema(self, schema: _Node) -> _Node:
            return _with_all_names(schema, super().model_fields_schema(schema))

        def typed_dict_schema(self, schema: _Node) -> _Node:
            return _with_all_names(schema, super().typed_dict_schema(schema))

        def dataclass_args_schema(self, schema: _Node) -> _Node:
            return _with_all_names(schema, super().dataclass_args_schema(schema))

        def model_schema(self, schema: _Node) -> _Node:
            return _without_generated(schema["cls"], super().model_schema(schema))

    return adapter.json_schema(schema_generator=Generator)


def _with_all_names(node: _Node, described: _Node) -> _Node:
    """Add the other names of fields to an object's JSON Schema; then none of them is required."""
    properties = described.get("properties", {})
    for name, field in _renamed_fields(node):
        paths = _read_paths(name, field)
        shown = next((path[0] for path in paths if len(path) == 1), name)
        written = _written_name(name, field)
        properties.setdefault(written, properties.get(shown, {}))
        properties.update({path[0]: {} for path in paths if len(path) > 1})
        if shown in described.get("required", ()):
            described["required"].remove(shown)
    return described


def _without_generated(cls: type, described: _Node) -> _Node:
    if is_table(cls) and "required" in described:
        described["required"] = [key for key in described["required"] if not is_generated(cls, key)]
    return described


def _needs_change(node: _Node) -> bool:
    return is_table(node.get("cls")) or _ignores_aliases(node) or any(_renamed_fields(node))


def _ignores_aliases(node: _Node) -> bool:
    return node.get("config", {}).get("validate_by_alias") is False


def _renamed_fields(node: _Node) -> Iterator[tuple[str, _Node]]:
    """Yield the fields of a node that do not read the name under which they are written."""
    if node.get("type") not in _WITH_FIELDS:
        return
    fields = node["fields"]
    named = fields.items() if isinstance(fields, dict) else ((one["name"], one) for one in fields)
    for name, field in named:
        if [_written_name(name, field)] not in _read_paths(name, field):
            yield name, field


def _written_name(name: str, field: _Node) -> str:
    return field.get("serialization_alias") or name


def _read_paths(name: str, field: _Node) -> list[list[Any]]:
    """Return the paths at which pydantic looks for a field."""
    alias = field.get("validation_alias") or name
    if isinstance(alias, str):
        return [[alias]]
    return alias if isinstance(alias[0], list) else [alias]


def _changed(node: _Node) -> _Node:
    """Return a copy of a schema that reads what it writes."""
    node = _with_children(node, _changed)
    for name, field in _renamed_fields(node):
        field["validation_alias"] = [*_read_paths(name, field), [_written_name(name, field)]]
    if _ignores_aliases(node):
        node["config"] = {**node["config"], "validate_by_alias": True}

    if node.get("type") != "model" or not node.get("custom_init"):
        return node
    # pydantic calls such a constructor with the JSON values, and so leaves this schema.
    cls = node["cls"]
    if is_table(cls):
        return _table(node)
    if cls.__init__.__module__.startswith("sqlmodel."):
        return {**node, "custom_init": False}
    if has_tables(cls.__pydantic_core_schema__):
        raise Mismatch(
            f"the tables of SQLModel in {cls.__name__} would arrive unchecked, because it has "
            "its own __init__; use model_post_init, or a dataclass"
        )
    return node


def _table(node: _Node) -> _Node:
    """Return a schema that validates the fields of a table, and then constructs its row."""
    core = import_module("pydantic_core").core_schema
    cls = node["cls"]
    fields = next(inner for inner in _nodes(node) if inner.get("type") == "model-fields")["fields"]
    for name, field in fields.items():
        if is_generated(cls, name) and field["schema"]["type"] != "default":
            nullable = core.nullable_schema(field["schema"])
            field["schema"] = core.with_default_schema(nullable, default=None)
    checked = {key: item for key, item in node.items() if key not in ("ref", "post_init")}
    checked["custom_init"] = False
    return core.no_info_after_validator_function(  # type: ignore[no-any-return]
        partial(row_of, cls), checked, ref=node.get("ref")
    )


def _nodes(schema: _Node) -> list[_Node]:
    """Return all nodes of a schema, the outer ones first."""
    nodes = [schema]

    def note(child: _Node) -> _Node:
        nodes.append(child)
        return child

    for node in nodes:
        _with_children(node, note)
    return nodes


def _with_children(node: _Node, convert: Callable[[_Node], _Node]) -> _Node:
    """Return a copy of a node, with the result of a function for each node directly in it."""

    def converted(child: Any) -> Any:
        if isinstance(child, (list, tuple)):  # a member of a union may be a pair with its label
            return type(child)(map(converted, child))
        return convert(child) if isinstance(child, dict) else child

    copy = dict(node)
    for key, child in node.items():
        if key in _LISTS_OF_NODES and isinstance(child, dict):
            copy[key] = {name: converted(item) for name, item in child.items()}
        elif key in _LISTS_OF_NODES or key.endswith("schema"):
            copy[key] = converted(child)
    return copy

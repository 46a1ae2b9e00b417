"""Writes which fields of pydantic models were never set into their JSON, and restores that.

The key `UNSET` of a model's JSON object marks these fields. With that mark, `exclude_unset` gives
the same at the receiver as at the sender. `written` is the JSON of `value`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, repeat
from typing import Any

from flowctl.portable.converters.differences import (
    SEQUENCES,
    cached,
    field_names,
    fields_sets,
    model_fields,
)
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.type_marks import UNSET, Marked, unset_keys

_WITH_PARTS = frozenset({dict, list, Marked})
_Group = tuple[list[Any], list[Any]]
"""Models of one class, and their JSON objects."""


def add_marks(value: Any, written: Any) -> bool:
    """Add a mark to the JSON of each model with unset fields; return whether there is one."""
    has_unset = False
    for models, objects in _models(value, written):
        keys = _keys(type(models[0]))
        if all(map(frozenset(keys).issubset, fields_sets(models))):
            continue

        for given, members in zip(fields_sets(models), objects, strict=True):
            if unset := [key for name, key in keys.items() if name not in given and key in members]:
                members[UNSET] = unset
                has_unset = True
    return has_unset


def without_unset_nulls(written: Any) -> Any:
    """Return JSON values without marks, and without the unset fields that are null."""
    if type(written) is Marked:
        written = written.value
    if type(written) is list:
        return [without_unset_nulls(item) for item in written]
    if type(written) is not dict:
        return written
    unset = unset_keys(written)
    return {
        key: without_unset_nulls(item)
        for key, item in written.items()
        if key != UNSET and not (item is None and key in unset)
    }


def restore(value: Any, written: Any) -> None:
    """Make the fields unset that the JSON of a value marks."""
    for models, objects in _models(value, written):
        fields = model_fields(type(models[0]))
        keys = _keys(type(models[0])).items()
        for model, given, members in zip(models, fields_sets(models), objects, strict=True):
            unset = members.get(UNSET)
            for name, key in keys if type(unset) is list else ():
                if key not in unset:
                    continue
                given.discard(name)
                if members.get(key) is None and fields[name].default is None:
                    vars(model)[name] = None  # at the sender, no validator has seen the default


def _models(value: Any, written: Any) -> Iterator[_Group]:
    """Yield the models in a value with their JSON objects, the inner ones first."""
    if type(written) is Marked:
        written = written.value
    if type(written) not in (dict, list):
        return
    if type(value) is type(written) is list and len(value) == len(written) > 1:
        yield from _models_of_all(value, written)
        return
    if "root" in model_fields(type(value)) and getattr(value, "__pydantic_root_model__", False):
        yield from _models(value.root, written)
        return
    for part, written_part in _pairs(value, written):
        yield from _models(part, written_part)
    if type(written) is dict and model_fields(type(value)):
        yield [value], [written]


def _models_of_all(values: list[Any], written: list[Any]) -> Iterator[_Group]:
    """Yield the `_models` of many values; a field without parts is skipped for all at once."""
    kinds = set(map(type, written))
    if _WITH_PARTS.isdisjoint(kinds):
        return

    cls, *others = set(map(type, values))
    is_model = bool(model_fields(cls)) and "root" not in model_fields(cls)
    are_lists = cls is list and not others and kinds == {list}
    if are_lists and list(map(len, values)) == list(map(len, written)):
        flat = (list(chain.from_iterable(side)) for side in (values, written))
        yield from _models_of_all(*flat)
    elif is_model and not others and kinds == {dict}:
        for name, key in _keys(cls).items():
            if _may_have_objects(column := list(map(dict.get, written, repeat(key)))):
                parts = list(map(getattr, values, repeat(name), repeat(None)))
                yield from _models_of_all(parts, column)
        yield values, written
    else:
        for value, part in zip(values, written, strict=True):
            yield from _models(value, part)


def _may_have_objects(written: list[Any]) -> bool:
    kinds = set(map(type, written))
    if kinds == {list}:
        kinds = set(map(type, chain.from_iterable(written)))
    return not _WITH_PARTS.isdisjoint(kinds)


def _pairs(value: Any, written: Any) -> list[tuple[Any, Any]]:
    """Return the parts of a value with their JSON; none if a serializer gave it another shape."""
    if type(written) is list and isinstance(value, (set, frozenset)):
        return _pairs_of_set(value, written)
    if type(written) is list:
        is_alike = isinstance(value, SEQUENCES) and len(value) == len(written)
        return list(zip(value, written, strict=False)) if is_alike else []
    if isinstance(value, DICTS):
        if value.keys() == written.keys():
            return [(item, written[key]) for key, item in value.items()]
        return (
            list(zip(value.values(), written.values(), strict=False))
            if len(value) == len(written)
            else []
        )
    return [
        (getattr(value, name, None), part)
        for name, key in _keys(type(value)).items()
        if type(part := written.get(key)) in (dict, list, Marked)
    ]


@cached
def _keys(cls: type) -> dict[str, str]:
    """Return the key in JSON of each field of a class."""
    fields = model_fields(cls)
    return {name: _key(name, fields.get(name)) for name in field_names(cls)}


def _pairs_of_set(value: Iterable[Any], written: list[Any]) -> list[tuple[Any, Any]]:
    """Pair the models of pydantic 2 in a set with their JSON.

    They are paired by content, because each process has another order.
    """
    models = {
        content(model.model_dump(mode="json", by_alias=True)): model
        for model in value
        if hasattr(model, "model_dump")
    }
    pairs = ((models.get(content(item)), item) for item in written) if models else ()
    return [(model, item) for model, item in pairs if model is not None]


def content(written: Any) -> str:
    """Return a text that is equal for equal JSON values, apart from marks, nulls and order."""
    if type(written) is list:
        return repr(sorted(map(content, written)))
    if type(written) is not dict:
        return repr(written)
    members = ((key, item) for key, item in written.items() if key != UNSET and item is not None)
    return repr(sorted((key, content(item)) for key, item in members))


def _key(name: str, field: Any) -> str:
    return getattr(field, "serialization_alias", None) or getattr(field, "alias", None) or name

"""Writes which fields of pydantic models were never set into their JSON, and restores that.

The key `UNSET` of a model's JSON object marks these fields. With that mark, `exclude_unset` gives
the same at the receiver as at the sender. `written` is the JSON of `value`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from flowctl.portable.converters.differences import SEQUENCES, field_names, fields_set, model_fields
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.unset_marks import UNSET


def add_marks(value: Any, written: Any) -> None:
    """Add a mark to the JSON object of each model in a value that has unset fields."""
    for model, members in _models(value, written):
        given = fields_set(model)
        keys = [
            _key(name, field)
            for name, field in model_fields(type(model)).items()
            if name not in given
        ]
        unset = [key for key in keys if key in members]
        if unset:
            members[UNSET] = unset


def without_unset_nulls(written: Any) -> Any:
    """Return JSON values without marks, and without the unset fields that are null."""
    if type(written) is list:
        return [without_unset_nulls(item) for item in written]
    if type(written) is not dict:
        return written
    unset = _unset(written)
    return {
        key: without_unset_nulls(item)
        for key, item in written.items()
        if key != UNSET and not (item is None and key in unset)
    }


def restore(value: Any, written: Any) -> None:
    """Make the fields unset that the JSON of a value marks."""
    for model, members in _models(value, written):
        unset = _unset(members)
        for name, field in model_fields(type(model)).items():
            key = _key(name, field)
            if key not in unset:
                continue
            fields_set(model).discard(name)
            if members.get(key) is None and field.default is None:
                vars(model)[name] = None  # at the sender, no validator has seen the default


def _unset(members: dict[str, Any]) -> list[Any]:
    mark = members.get(UNSET)
    return mark if type(mark) is list else []


def _models(value: Any, written: Any) -> Iterator[tuple[Any, dict[str, Any]]]:
    """Yield each model in a value with its JSON object, the inner ones first."""
    if type(written) not in (dict, list):
        return
    if "root" in model_fields(type(value)) and getattr(value, "__pydantic_root_model__", False):
        yield from _models(value.root, written)
        return
    for part, written_part in _pairs(value, written):
        yield from _models(part, written_part)
    if type(written) is dict and model_fields(type(value)):
        yield value, written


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
    fields = model_fields(type(value))
    keys = {name: _key(name, fields.get(name)) for name in field_names(type(value))}
    return [(getattr(value, name, None), written.get(key)) for name, key in keys.items()]


def _pairs_of_set(value: Iterable[Any], written: list[Any]) -> list[tuple[Any, Any]]:
    """Pair the models of pydantic 2 in a set with their JSON.

    They are paired by content, because each process has another order.
    """
    models = {
        _content(model.model_dump(mode="json", by_alias=True)): model
        for model in value
        if hasattr(model, "model_dump")
    }
    pairs = ((models.get(_content(item)), item) for item in written) if models else ()
    return [(model, item) for model, item in pairs if model is not None]


def _content(written: Any) -> str:
    """Return a text that is equal for equal JSON values, apart from marks and nulls."""
    if type(written) is list:
        return repr(sorted(map(_content, written)))
    if type(written) is not dict:
        return repr(written)
    members = ((key, item) for key, item in written.items() if key != UNSET and item is not None)
    return repr(sorted((key, _content(item)) for key, item in members))


def _key(name: str, field: Any) -> str:
    return getattr(field, "serialization_alias", None) or getattr(field, "alias", None) or name

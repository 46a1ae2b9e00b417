"""Derives recipe keys from the fields of model structs, so that each is declared only once.

For a struct such as `Retry`, `keys` returns the grammar by which its part of a recipe is read,
`construct` makes the struct from what was read, and `to_recipe_keys` is the way back.

A field declares its key with a `RecipeKey` in its annotation, which is `field.key` here. Its
`format` names constants of `scalars`.
"""

import json
from collections.abc import Mapping
from enum import Enum, EnumType
from functools import cache
from typing import Any, get_args, get_origin

from msgspec import NODEFAULT, Struct

from flowctl.model.declarations import DeclaredField, declared_fields
from flowctl.model.networks.container import Container
from flowctl.model.networks.limits import (
    Batch,
    Canary,
    Debounce,
    Fairness,
    PartitionLimit,
    QueueLimits,
    Rate,
    Replacement,
    Retry,
    Scale,
)
from flowctl.model.networks.reservations import Reservation
from flowctl.model.networks.secret import SecretReference
from flowctl.model.networks.waits import Delay, Join
from flowctl.model.networks.webhooks import Webhook
from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.kinds import Anything, Forms, Key, Kind, ListOf, MapOf, Plain, RecordKind
from flowctl.recipe.syntax.long_numbers import read_number

_RECORDS: dict[Any, tuple[str, Plain | None]] = {
    Scale: ("autoscaling", None),
    Retry: ("retries", scalars.RETRY),
    Rate: ("a rate limit", scalars.RATE),
    Join: ("how values for several arguments are combined", scalars.JOIN),
    Batch: ("batches", None),
    Canary: ("a canary", scalars.CANARY),
    Delay: ("the delay of a plug", scalars.DELAY),
    PartitionLimit: ("a limit by a field", None),
    Fairness: ("fairness by a field", None),
    Debounce: ("a debounce", None),
    QueueLimits: ("limits of a queue", None),
    Container: ("a container", scalars.CONTAINER),
    Reservation: ("what each executor reserves", None),
    Replacement: ("when an executor is replaced", None),
    Webhook: ("a webhook", scalars.WEBHOOK),
    SecretReference: ("a secret", scalars.TEXT),
}
"""The title and the short form of each struct that is the value of a key."""
_FORMATS = {str: scalars.TEXT, bool: scalars.BOOLEAN, float: scalars.DURATION}


@cache
def keys(struct: type[Struct]) -> tuple[Key, ...]:
    """Return the grammar of the keys that the fields of a struct declare."""
    return tuple(_key_of(field) for field in declared_fields(struct))


def _key_of(field: DeclaredField) -> Key:
    kind = _kind_of(field)
    is_required = field.default is NODEFAULT
    default = field.key.default or ("" if is_required else _in_words(kind, field.default))
    return Key(field.key.name, kind, field.key.help, is_required, default)


def _kind_of(field: DeclaredField) -> Kind:
    names = field.key.format.upper().split()
    formats: list[Plain] = [getattr(scalars, name) for name in names]

    if get_origin(field.type) is tuple:
        return scalars.TASKS if names == ["TASKS"] else ListOf(*formats)
    if get_origin(field.type) is dict:
        values = _kind_of_values(field, formats)
        return MapOf(formats[0], values)
    if field.type in _RECORDS:
        return _record_kind(field.type)
    if issubclass(field.type, Enum):
        return scalars.choice(*field.type)
    if formats:
        return formats[0]
    is_whole = field.type is int
    return scalars.whole(field.key.least, field.key.most) if is_whole else _FORMATS[field.type]


def _kind_of_values(field: DeclaredField, formats: list[Plain]) -> Kind:
    """Return the kind of the values of a dict: its second format, its struct, or else text."""
    record = _record_in(field)
    if formats[1:]:
        return formats[1]
    return _record_kind(record) if record else scalars.TEXT


def _record_kind(struct: Any) -> Kind:
    title, short = _RECORDS[struct]
    record = RecordKind(title, keys(struct))
    return Forms(short, record) if short else record


def _record_in(field: DeclaredField) -> Any:
    """Return the struct that the values of a dict may be instead of text; None if there is none."""
    _key, value = get_args(field.type)
    return next((part for part in get_args(value) if part in _RECORDS), None)


def _in_words(kind: Kind, default: Any) -> str:
    """Return the default of a key for people; an empty value, or no time at all, has none."""
    if isinstance(default, bool):
        return str(default).lower() if kind is scalars.BOOLEAN else ""
    if isinstance(default, float | str):
        return str(kind.write(default) if isinstance(kind, Plain) else default) if default else ""
    return str(default) if isinstance(default, int) else ""


def construct[S: Struct](struct: type[S], values: Mapping[str, Any], **others: Any) -> S:
    """Return a struct from the values that `read` returned for its keys.

    `others` are fields without a key, or with a value that depends on more than their key.
    """
    fields = {
        field.name: _field_value(field, values[field.key.name])
        for field in declared_fields(struct)
        if field.key.name in values
    }
    return struct(**{**fields, **others})


def _field_value(field: DeclaredField, value: Any) -> Any:
    """Return the value of a field; invalid parts, which `read` has reported, are left out."""
    if isinstance(value, tuple):
        return tuple(element for element in value if element is not None)
    if get_origin(field.type) is dict:
        struct = _record_in(field)
        return {
            name: _construct_or_default(struct, element, None)
            if isinstance(element, dict)
            else element
            for name, element in value.items()
        }
    if field.type is Join:
        return construct(Join, value, by_arrival="mode" in value)
    if field.type in _RECORDS:
        return _construct_or_default(field.type, value, field.default)
    return field.type(value) if isinstance(field.type, EnumType) else value


def _construct_or_default(struct: Any, value: Mapping[str, Any], default: Any) -> Any:
    """Return a struct, or the default if a required key is missing."""
    required = {key.name for key in keys(struct) if key.required}
    return construct(struct, value) if required <= value.keys() else default


def to_recipe_keys(struct: Struct, **defaults: Any) -> dict[str, Any]:
    """Return the keys of a struct that differ from their defaults, with values as in recipes.

    `defaults` replace those of the fields. A struct within it stays one.
    """
    values = {}
    for field, key in zip(declared_fields(type(struct)), keys(type(struct)), strict=True):
        value = getattr(struct, field.name)
        if value != defaults.get(field.name, field.default):
            values[key.name] = _recipe_value(key.kind, value)
    return values


def _recipe_value(kind: Kind, value: Any) -> Any:
    if isinstance(kind, Anything):
        return json.loads(value, parse_float=read_number)
    return kind.write(value) if isinstance(kind, Plain) else value

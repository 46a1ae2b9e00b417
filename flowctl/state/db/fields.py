"""Conversion between values and columns, identical for both databases."""

from collections.abc import Callable
from datetime import datetime
from enum import StrEnum
from typing import Any

import msgspec
from msgspec.structs import replace
from peewee import BigIntegerField, BlobField, TextField

from flowctl.base import decoding
from flowctl.base.real_datetime import EPOCH
from flowctl.model.networks.flow import SourceKind
from flowctl.model.networks.limits import Scale
from flowctl.state.db.stored_forms import micros, moment, read_json, with_present_webhook

__all__ = [
    "EPOCH",
    "BytesColumn",
    "EnumColumn",
    "JsonColumn",
    "ProcessorSpecColumn",
    "SocketSpecColumn",
    "TextColumn",
    "TimeColumn",
    "clean",
    "encode",
    "micros",
    "moment",
]

PROJECT_PATH = "~project (upgrade this agent) "
"""Begins the path of a project as 0.9.0 stores it. No path of a recipe begins with a tilde."""


def encode(value: object) -> str:
    """Return JSON text that both databases accept.

    Characters that no text can contain (half a surrogate pair) become "?".
    """
    try:
        return msgspec.json.encode(value).decode()
    except UnicodeEncodeError:
        return msgspec.json.encode(_clean_value(msgspec.to_builtins(value))).decode()


def clean(text: str) -> str:
    """Return text that both databases accept: without NUL and lone surrogates."""
    if "\x00" in text:
        text = text.replace("\x00", "\N{REPLACEMENT CHARACTER}")
    return text if text.isascii() else text.encode("utf-8", "replace").decode()


def _clean_value(value: Any) -> Any:
    if isinstance(value, str):
        return clean(value)
    if isinstance(value, dict):
        return {_clean_value(key): _clean_value(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_clean_value(item) for item in value]
    return value


class TimeColumn(BigIntegerField):
    """An aware time, stored as microseconds since 1970 so that both databases sort it equally."""

    def db_value(self, value: Any) -> Any:
        """Return the stored value."""
        return micros(value) if isinstance(value, datetime) else value

    def python_value(self, value: Any) -> Any:
        """Return the time."""
        return None if value is None else moment(value)


class TextColumn(TextField):
    """Text from users and programs, cleaned for the database."""

    def db_value(self, value: Any) -> Any:
        """Return the stored value."""
        return None if value is None else clean(value)


class EnumColumn(TextField):
    """A member of an enumeration."""

    def __init__(self, enum: type[StrEnum], **options: Any) -> None:
        super().__init__(**options)
        self._enum = enum

    def db_value(self, value: Any) -> Any:
        """Return the stored value."""
        return str(value)

    def python_value(self, value: Any) -> Any:
        """Return the member."""
        return self._enum(value)


class JsonColumn(TextField):
    """A value stored as JSON; a str is taken as JSON (or a pattern of it) already."""

    def __init__(self, type_: Any, **options: Any) -> None:
        super().__init__(**options)
        self._type = type_
        self._decode: Callable[[str], Any] | None = None

    def decoder(self) -> Callable[[str], Any]:
        """Return the function that decodes values; to make it takes up to some milliseconds."""
        if self._decode is None:
            self._decode = decoding.json_decoder(self._type).decode
        return self._decode

    def db_value(self, value: Any) -> Any:
        """Return the stored value."""
        return value if value is None or isinstance(value, str) else encode(value)

    def python_value(self, value: Any) -> Any:
        """Return the value."""
        if value is None:
            return None
        return read_json(self._decode or self.decoder(), value, self.name)


class _PolicyScale(msgspec.Struct):
    policy_scale: Scale | None = None


class ProcessorSpecColumn(JsonColumn):
    """A processor; also reads the forms that releases up to 0.9.0 write.

    These store a project as a source with a `path` that begins with `PROJECT_PATH`, and a `scale`
    with a policy under the key `policy_scale`.
    """

    def python_value(self, value: Any) -> Any:
        """Return the processor."""
        spec = super().python_value(value)
        if spec is not None and '"policy_scale"' in value:
            spec = replace(
                spec, scale=decoding.decode(value, _PolicyScale).policy_scale or spec.scale
            )
        if spec is None or not spec.source.path.startswith(PROJECT_PATH):
            return spec
        snapshot, _, path = spec.source.path.removeprefix(PROJECT_PATH).partition("/")
        source = replace(spec.source, kind=SourceKind.PROJECT, snapshot=snapshot, path=path)
        # Earlier releases drop `project` when they write the row; an exported recipe needs one.
        return replace(spec, source=replace(source, project=source.project or "/unknown"))


class SocketSpecColumn(JsonColumn):
    """A socket; also reads the form that releases up to 0.9.0 write.

    These store a webhook whose address was replaced under the key `replaced_webhook`, and a
    placeholder under the key `webhook`.
    """

    def python_value(self, value: Any) -> Any:
        """Return the socket."""
        spec = super().python_value(value)
        return None if spec is None else with_present_webhook(spec, value)


class BytesColumn(BlobField):
    """Bytes, returned as bytes by every driver."""

    def python_value(self, value: Any) -> Any:
        """Return the bytes, or None if an outer join found no row."""
        return None if value is None else bytes(value)

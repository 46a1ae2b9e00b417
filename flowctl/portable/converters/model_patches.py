"""Carries the parts of a model that the JSON of pydantic or msgspec does not restore.

Those are a time zone, a tuple in a field of the type `Any`, an excluded field or a private
attribute. The mark of the model has each such field as flowctl's own converter writes it. The
receiver lets the library construct and check the model, and then replaces these fields.
"""

from __future__ import annotations

import copy
import reprlib
import typing
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from typing import Any

from flowctl.portable.converters import table_rows
from flowctl.portable.converters.differences import (
    field_names,
    fields_set,
    is_equal,
    is_sent,
    model_fields,
)
from flowctl.portable.converters.exact_comparison import MISSING, is_same, state_of
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.type_marks import Mark, box, unbox
from flowctl.portable.formats.unset_marks import unmarked


class Patches:
    """Writes and applies the marks of one type; `compile_hint` returns the converter of a type."""

    def __init__(self, hint: Any, compile_hint: Callable[[Any], Converter]) -> None:
        self._hint = hint
        self._compile = compile_hint
        self._untyped = compile_hint(Any)
        self._converters: dict[tuple[type, str], Converter] = {}
        self._required = {
            name: field
            for name, field in (model_fields(hint) if isinstance(hint, type) else {}).items()
            if not is_sent(hint, name) and _is_required(field)
        }
        """The excluded fields without which the library constructs no model."""
        self.has_required = bool(self._required)

    def required_mark(self, model: Any) -> Mark:
        """Return the mark that `with_required` needs."""
        if not self._required:
            return {}
        cls = type(model)
        return {"hidden": {key: self._box(cls, key, vars(model)[key]) for key in self._required}}

    def with_required(self, written: Any, mark: Mark) -> Any:
        """Return the JSON of a model with its required fields that are excluded."""
        given = {
            _input_key(name, field): unmarked(unbox(mark["hidden"][name]))
            for name, field in self._required.items()
            if name in mark.get("hidden", ())
        }
        return {**written, **given} if given else written

    def mark(self, sent: Any, arrived: Any) -> Mark:
        """Return the mark that turns what the library has constructed into what was sent."""
        if not (_has_fields(self._hint) and field_names(type(sent))):
            patch = self._box(type(None), "", sent)
            is_converted = is_same(self._unbox(type(None), "", patch), arrived)
            return {} if is_converted else {"whole": patch}

        mark = self.required_mark(sent)
        if table_rows.has_unsent_rows(sent):
            mark["stored"] = True

        arrived_state = state_of(arrived)
        for name, part in state_of(sent).items():
            if not is_same(part, arrived_state.get(name, MISSING)):
                self._add(mark, sent, name, part, arrived_state.get(name, MISSING))
        return mark

    def _add(self, mark: Mark, model: Any, name: str, sent: Any, arrived: Any) -> None:
        cls = type(model)
        field = model_fields(cls).get(name)
        if field and name not in fields_set(model) and is_same(sent, _default(field)):
            mark.setdefault("defaults", []).append(name)
            return

        is_visible = _is_visible(model, name)
        is_raw = table_rows.is_table(cls) and not isinstance(sent, type(arrived))
        if is_visible and is_raw and is_equal(sent, arrived):
            return  # the constructor of a row does not convert a value to the annotated type
        if is_visible and is_raw and type(sent) is str:
            change = f"{reprlib.repr(sent)} would arrive as {reprlib.repr(arrived)}"
            raise Mismatch(f"{change}; create the row with model_validate()", f".{name}")

        patch = self._box(cls, name, sent)
        if is_visible and is_same(self._unbox(cls, name, patch), arrived):
            return  # it is converted to the annotated type
        mark.setdefault("fields" if is_visible else "hidden", {})[name] = patch
        if field and not is_visible and name in fields_set(model):
            mark.setdefault("given", []).append(name)

    def apply(self, value: Any, mark: Mark, is_faithful: Callable[[Any, Any], bool]) -> Any:
        """Return a value of the library with the parts in its mark.

        A mark must not bring in what the library has not checked. So the fields of the JSON are
        replaced only if the patched value `is_faithful` to the unpatched one.
        """
        if "whole" in mark and not _has_fields(self._hint):
            with suppress(Mismatch):
                patched = self._unbox(type(None), "", mark["whole"])
                return patched if is_faithful(patched, value) else value
        cls = type(value)
        if not field_names(cls):
            return value

        self._set_unwritten(value, mark)
        if "fields" in mark:
            self._replace_fields(value, mark["fields"], is_faithful)
        if mark.get("stored") and table_rows.is_table(cls):
            table_rows.detach(value)
        return value

    def _set_unwritten(self, model: Any, mark: Mark) -> None:
        """Set the parts of a model for which the library has checked no JSON."""
        for name, patch in mark.get("hidden", {}).items():
            if _is_hidden(model, name):
                _assign(model, name, self._unbox(type(model), name, patch))

        fields = model_fields(type(model))
        for name in fields.keys() & mark.get("given", ()):
            fields_set(model).add(name)
        for name in fields.keys() & mark.get("defaults", ()):
            if (default := _default(fields[name])) is not MISSING:
                _assign(model, name, default)

    def _replace_fields(
        self, model: Any, patches: dict[str, Any], is_faithful: Callable[[Any, Any], bool]
    ) -> None:
        unpatched = copy.copy(model)
        state = state_of(model)
        before = {name: state[name] for name in patches if _is_visible(model, name)}
        for name in before:
            _assign(model, name, self._unbox(type(model), name, patches[name]))

        if not is_faithful(model, unpatched):
            for name, part in before.items():
                _assign(model, name, part)

    def _box(self, cls: type, name: str, value: Any) -> dict[str, Any]:
        """Return a field as the converter of its annotation writes it, or else as `ANY` does."""
        with suppress(TypeError):
            return box(self._converter(cls, name).dump(value))
        try:
            return {**box(self._untyped.dump(value)), "untyped": True}
        except TypeError as error:
            reason = getattr(error, "reason", "a model cannot carry bytes, files or tables in it")
            path = f".{name}" if name else ""
            raise Mismatch(f"{reprlib.repr(value)} would not arrive: {reason}", path) from None

    def _unbox(self, cls: type, name: str, patch: dict[str, Any]) -> Any:
        reader = self._untyped if patch.get("untyped") else self._converter(cls, name)
        return reader.load(unbox(patch))

    def _converter(self, cls: type, name: str) -> Converter:
        """Return the converter of a field; without a name, that of the unconstrained type."""
        if (cls, name) not in self._converters:
            hint = _annotation(cls, name) if name else getattr(self._hint, "__origin__", Any)
            try:
                self._converters[cls, name] = self._compile(hint)
            except Mismatch:
                self._converters[cls, name] = self._untyped
        return self._converters[cls, name]


def _has_fields(hint: Any) -> bool:
    return not hasattr(hint, "__metadata__")


def _annotation(cls: type, name: str) -> Any:
    if field := model_fields(cls).get(name):
        return field.annotation
    try:
        return typing.get_type_hints(cls).get(name, Any)
    except (NameError, TypeError):
        return Any


def _is_required(field: Any) -> bool:
    return bool(field.is_required() if hasattr(field, "is_required") else field.required)


def _input_key(name: str, field: Any) -> str:
    alias = getattr(field, "validation_alias", None) or field.alias
    return alias if isinstance(alias, str) else name


def _default(field: Any) -> Any:
    if _is_required(field):
        return MISSING
    try:
        return field.default_factory() if field.default_factory else field.get_default()
    except TypeError:  # the factory takes the other fields
        return MISSING


def _is_visible(model: Any, name: str) -> bool:
    """Return whether a part of a model is in its JSON."""
    cls = type(model)
    if name in field_names(cls):
        return is_sent(cls, name)
    return name in (getattr(model, "__pydantic_extra__", None) or ())


def _is_hidden(model: Any, name: str) -> bool:
    """Return whether a mark may set a part of a model that is not in its JSON."""
    cls = type(model)
    if name in field_names(cls):
        return not is_sent(cls, name)
    is_private = name in getattr(cls, "__private_attributes__", ())
    return is_private or not (name.startswith("__") or hasattr(cls, name))


def _assign(model: Any, name: str, value: Any) -> None:
    """Set a part of a model without its validators, also if it is frozen."""
    private = getattr(model, "__pydantic_private__", None)
    extra = getattr(model, "__pydantic_extra__", None)
    if private is not None and name in model.__private_attributes__:
        private[name] = value
    elif extra and name in extra:
        extra[name] = value
    elif name in getattr(model, "__struct_fields__", ()):
        import_module("msgspec.structs").force_setattr(model, name, value)
    else:
        with suppress(AttributeError):  # the mark is of another class, and this one has slots
            object.__setattr__(model, name, value)

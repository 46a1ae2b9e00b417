"""Marks the types of a result for a next task whose parameter has no annotation.

The JSON of `-> Decimal` is a text, and has no mark, because the annotation names the type. A
parameter without an annotation would get that text.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from typing import Any

from flowctl.portable.converters.exact_comparison import is_same
from flowctl.portable.converters.scalar_types import Converter
from flowctl.portable.converters.untyped_values import ANY
from flowctl.portable.formats.function_signatures import signature_of
from flowctl.portable.formats.type_marks import ANNOTATED, marked
from flowctl.portable.formats.unset_marks import unmarked

_OPEN = r"\b(_empty|Any|object)\b|\b(dict|list|tuple|set|Mapping|Sequence)\b(?!\[)"
"""Matches the text of an annotation that leaves a type open."""
_NEEDS_NO_MARK = r"(?:(?:str|int|float|bool|None|Any|list|dict\[str)\b|[][, |])*"
"""Matches the name of a converter whose JSON has all its types already."""


@lru_cache(maxsize=16)
def has_untyped_parameter(app: Any) -> bool:
    """Return whether a task of an app takes a value whose type no annotation names."""
    return any(re.search(_OPEN, str(hint)) for hint in _annotations(app.tasks.values()))


def _annotations(tasks: Iterable[Any]) -> Iterable[Any]:
    for task in tasks:
        with suppress(TypeError, ValueError):  # a function in C has no signature
            yield from (one.annotation for one in signature_of(task.function).parameters.values())


def for_untyped_receivers(result: Converter) -> Converter:
    """Return a converter that writes the same JSON, with the marks that `ANY` needs to read it."""
    if re.fullmatch(_NEEDS_NO_MARK, result.name):
        return result

    def dump(value: Any) -> Any:
        written = result.dump(value)
        # Classes with fields need their annotation; the next task gets their JSON.
        with suppress(TypeError, ValueError):
            untyped = ANY.dump(value)
            plain = unmarked(untyped)
            if plain is untyped or plain != (declared := unmarked(written)):
                return written

            # The marks of `written` tell the annotation what it does not know itself.
            if declared is written or is_same(result.load(written), result.load(untyped)):
                return marked(untyped, {ANNOTATED: True})
        return written

    return result._replace(dump=dump, dump_all=None)

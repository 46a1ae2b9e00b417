"""The JSON Schemas of files as people write them: with variables, empty values and removals.

They are derived from `schema.describe`, which describes a recipe after merging.
"""

from flowctl.recipe.syntax.kinds import Json
from flowctl.recipe.syntax.schema import describe

_VARIABLE: Json = {"type": "string", "pattern": r"\$\{\w+\}"}
_EMPTY: Json = {"type": "null"}
_REMOVED: Json = {"type": ["null", "string"], "pattern": "^(null)?$"}
"""What editors see of `!reset` and `!reset null`."""
_LIMITS_OF_TEXT = frozenset({"pattern", "enum", "const"})


def of_recipes() -> Json:
    """Return the schema of a file that is a whole recipe."""
    return _as_written(describe(), is_partial=False)


def of_refinements() -> Json:
    """Return the schema of a file that is merged with others, in which no key is required."""
    schema = _as_written(describe(), is_partial=True)
    del schema["if"], schema["else"]
    return schema | {"title": "a file that refines a flowctl recipe or application"}


def _as_written(schema: Json, *, is_partial: bool) -> Json:
    written = dict(schema)
    if is_partial:
        written.pop("required", None)
        if "properties" in schema:
            written.pop("anyOf", None)  # the keys of which one is required

    if "oneOf" in written:  # variables and partial mappings fit several alternatives
        written["anyOf"] = written.pop("oneOf")
    if "anyOf" in written:
        written["anyOf"] = [_as_written(form, is_partial=is_partial) for form in written["anyOf"]]

    if "properties" in schema:
        written["properties"] = {
            name: _value(inner, is_partial=is_partial, may_be_empty=name not in _required(written))
            for name, inner in schema["properties"].items()
        }
    if isinstance(inner := schema.get("additionalProperties"), dict):
        may_be_empty = not _is_single(inner)
        value = _value(inner, is_partial=is_partial, may_be_empty=may_be_empty)
        written["additionalProperties"] = value
    if "items" in schema:
        written["items"] = _value(schema["items"], is_partial=is_partial, may_be_empty=False)
    return written


def _value(schema: Json, *, is_partial: bool, may_be_empty: bool) -> Json:
    """Return the schema of a value, with the further forms that it may have in a file."""
    written = _as_written(schema, is_partial=is_partial)
    if not schema.keys() & {"type", "anyOf", "oneOf", "const"}:
        return written  # any value
    others = [_VARIABLE] if _needs_variable(schema) else []
    if is_partial or may_be_empty:
        others.append(_REMOVED if is_partial else _EMPTY)
    if not others:
        return written
    about: Json = {key: written.pop(key) for key in ("description", "deprecated") if key in written}
    forms = written["anyOf"] if written.keys() == {"anyOf"} else [written]
    return {**about, "anyOf": [*forms, *others]}


def _required(schema: Json) -> list[str]:
    return list(schema.get("required", ()))


def _is_single(schema: Json) -> bool:
    """Return whether a schema accepts only single values."""
    forms = schema.get("anyOf") or schema.get("oneOf")
    if forms and "type" not in schema:
        return all(map(_is_single, forms))
    return schema.get("type") not in ("object", "array")


def _needs_variable(schema: Json) -> bool:
    """Return whether a schema accepts single values, but not every text."""
    forms = schema.get("anyOf") or schema.get("oneOf")
    if forms and "type" not in schema:
        return any(map(_needs_variable, forms))
    is_text = "string" in schema.get("type", "") and not schema.keys() & _LIMITS_OF_TEXT
    return _is_single(schema) and not is_text

"""The input of a Celery task's call: arguments by name, and the rest of the message. Pure.

`add.delay(1, y=2)` becomes `{"x": 1, "y": 2, "$celery": {"task": "shop.add", "id": "…", "args":
["x"]}}`. Positional arguments without a known name are the list `*args`. The entry `$celery` has:

- `args`: the names of the arguments that were given by position;
- Celery's headers (protocol 2) that differ from `HEADERS`, and those of the user in `headers`;
- the parts of the canvas that are set: `callbacks`, `errbacks`, `chain`, `chord`;
- `delivery`: `exchange`, `routing_key` and `priority`, as far as they are set;
- `properties`: further properties of the message, such as the sender's own options;
- `beat_entry`: the name of the entry of `beat_schedule` whose schedule has sent it;
- `$hidden`: the text that records and screens show instead, if the sender hides arguments;
- `body`, instead of arguments and canvas, if these are not strict JSON: content type, encoding and
  base64.

Values keep the tags of kombu's JSON, such as `{"__type__": "decimal", "__value__": "1.5"}`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

CELERY, REST = "$celery", "*args"
BEAT_ENTRY = "beat_entry"
CANVAS = ("callbacks", "errbacks", "chain", "chord")
HEADERS: dict[str, Any] = {
    **dict.fromkeys(("task", "id", "shadow", "eta", "expires", "group", "group_index")),
    **dict.fromkeys(("root_id", "parent_id", "argsrepr", "kwargsrepr", "origin", "reply_to")),
    "lang": "py",
    "retries": 0,
    "timelimit": [None, None],
    "ignore_result": False,
    "replaced_task_nesting": 0,
    "stamped_headers": None,
    "stamps": {},
}
"""Celery's headers, with the values that are omitted."""


def pack_headers(headers: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entry `$celery` for the headers of a message.

    >>> pack_headers({"id": "a", "root_id": "a", "retries": 0, "tenant": 7})
    {'id': 'a', 'headers': {'tenant': 7}}
    """
    packed: dict[str, Any] = {}
    for name, value in headers.items():
        if name not in HEADERS:
            packed.setdefault("headers", {})[name] = value
        elif value != HEADERS[name] and (name != "root_id" or value != headers["id"]):
            packed[name] = value
    return packed


def pack_arguments(
    args: Sequence[Any],
    kwargs: Mapping[str, Any],
    parameters: Sequence[str],
    entry: dict[str, Any],
    key: str = CELERY,
) -> dict[str, Any]:
    """Return the input of a call; `parameters` names the task's positional ones, if known.

    >>> pack_arguments([1, 2], {"z": 3}, ["x"], {})
    {'x': 1, '*args': [2], 'z': 3, '$celery': {'args': ['x']}}
    """
    names = list(parameters[: len(args)])
    if kwargs and not kwargs.keys().isdisjoint(names):  # the task fails, as it does in Celery
        names = []
    packed = dict(zip(names, args, strict=False))
    if names:
        entry["args"] = names
    if len(args) > len(names):
        packed[REST] = list(args[len(names) :])
    return {**packed, **kwargs, key: entry}


def unpack_arguments(
    packed: Mapping[str, Any], key: str = CELERY
) -> tuple[list[Any], dict[str, Any], dict[str, Any]]:
    """Return the positional and the keyword arguments in an input, and its entry `$celery`.

    >>> unpack_arguments({"x": 1, "*args": [2], "z": 3, "$celery": {"args": ["x"]}})
    ([1, 2], {'z': 3}, {})
    """
    kwargs = dict(packed)
    entry = dict(kwargs.pop(key, ()))
    args = [kwargs.pop(name) for name in entry.pop("args", ())]
    return [*args, *kwargs.pop(REST, ())], kwargs, entry


def as_arguments(value: Any, call: dict[str, Any], names: list[str]) -> Any:
    """Return any input as an object of arguments; `names` are the parameters of the task.

    An object is read as arguments if it has only their names; any other value is the first
    argument. `call` is what the worker sent with the input: with `named`, the value is an object of
    arguments already, and with `args` a list of positional ones.
    """
    if call.get("named") or (type(value) is dict and (CELERY in value or REST in value)):
        return value
    if "args" in call:
        return {REST: value}
    if type(value) is dict and (not names or (value and value.keys() <= set(names))):
        return value
    return {} if value is None else {REST: [value]}

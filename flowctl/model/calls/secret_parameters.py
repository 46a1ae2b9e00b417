"""Finds the arguments whose parameter has a name such as `password` or `api_token`. Pure."""

import re
from collections.abc import Sequence
from functools import lru_cache

import msgspec

from flowctl.base import decoding
from flowctl.base.text.secret_forms import MASK
from flowctl.model.calls.values import ARGUMENTS, JSON, Value
from flowctl.portable.celery.messages import CELERY

_SECRET = re.compile(
    r"(?:passw(?:or)?d|passphrase|secret|token|credential|(?:api|access|private|secret)_?key)s?"
    r"\d?(?:_?(?:confirm(?:ation)?|repeat|again))?$",
    re.IGNORECASE,
)
_ORDINARY = re.compile(
    r"(?<!api_)(?<!access_)(?<!auth_)tokens$"
    r"|(?:page|next|continuation|pagination|sync|resume|idempotency|cursor)_?token$"
    r"|(?:^|_)(?:max|min|num|total|start|stop|end|bos|eos|pad|unk|sep|mask)_?token$",
    re.IGNORECASE,
)
"""Tokens that are counted, that mark a position, or that belong to a language model."""
_EMPTY = (b"null", b"true", b"false", b'""')
_MOST_ARGUMENTS = 256
"""An object with more members is data."""
_POSITIONAL = "*args"
"""The arguments of a Celery task whose sender does not know their names."""
_MEMBERS = dict[str, msgspec.Raw]
_KEYWORD = re.compile(rb"""["'](\w{1,64})["']: ?["']""")
"""A name with a text, in JSON or in a `repr`."""
_WHOLE = b"(hidden)"
_STAND_IN = msgspec.Raw(b'"(hidden)"')


@lru_cache(maxsize=4096)
def is_secret_name(name: str) -> bool:
    """Return whether the name of a parameter indicates a secret.

    >>> names = "new_password apiToken password2 max_tokens page_token key"
    >>> [name for name in names.split() if is_secret_name(name)]
    ['new_password', 'apiToken', 'password2']
    """
    return bool(_SECRET.search(name)) and not _ORDINARY.search(name)


def without_secret_arguments(value: Value, parameters: Sequence[str] = ()) -> bytes | None:
    """Return an input with a stand-in for each secret argument; None if it has none.

    `parameters` are those of the task. If one is secret, arguments without names are all hidden.

    >>> without_secret_arguments(Value(b'{"user": "ann", "password": "hush"}'))
    b'{"user":"ann","password":"(hidden)"}'
    >>> [without_secret_arguments(Value(b'"hush"'), [name]) for name in ("password", "user")]
    [b'(hidden)', None]
    >>> without_secret_arguments(Value(b'{"$celery": {"chain": [{"kwargs": {"token": "hush"}}]}}'))
    b'(hidden)'
    """
    members = _object_in(value)
    lacks_names = members is None or _POSITIONAL in members
    if lacks_names and any(map(is_secret_name, parameters)) and value.body not in _EMPTY:
        return _WHOLE
    if not members or len(members) > _MOST_ARGUMENTS:
        return None

    secret = [
        name for name in filter(is_secret_name, members) if bytes(members[name]) not in _EMPTY
    ]
    # Celery's headers may repeat the arguments, and have those of the later tasks of a chain.
    headers = members.pop(CELERY, None)
    if secret:
        return msgspec.json.encode(members | dict.fromkeys(secret, _STAND_IN))
    return _WHOLE if headers and _has_secret(bytes(headers), parameters) else None


def hidden_names(stand_in: Value) -> list[str] | None:
    """Return the arguments that a stand-in lacks, wholly or in part; None if it lacks them all.

    >>> hidden_names(Value(b'{"user":"ann","password":"(hidden)","notes":["is ***"]}'))
    ['password', 'notes']
    """
    members = _object_in(Value(stand_in.body))
    if members is None:
        return None
    return [
        name
        for name, member in members.items()
        if member == _STAND_IN or MASK in name or MASK.encode() in bytes(member)
    ]


def open_arguments(stand_in: Value) -> Value | None:
    """Return the other arguments, for programs: these must never take a stand-in for the value.

    >>> open_arguments(Value(b'{"user":"ann","password":"(hidden)"}')).body
    b'{"user":"ann"}'
    """
    hidden = hidden_names(stand_in)
    members = _object_in(Value(stand_in.body))
    if not (hidden and members):
        return None
    return Value(
        msgspec.json.encode({name: members[name] for name in members if name not in hidden})
    )


def _has_secret(headers: bytes, parameters: Sequence[str]) -> bool:
    """Return whether the entry of a Celery task has a secret argument, also in a pickle."""
    if b'"body":' in headers and any(map(is_secret_name, parameters)):
        return True
    names = _KEYWORD.findall(headers) if b'"kwargs' in headers else ()
    return any(is_secret_name(name.decode()) for name in names)


def _object_in(value: Value) -> dict[str, msgspec.Raw] | None:
    if value.content_type not in (JSON, ARGUMENTS) or value.body[:1] not in b"{ \n":
        return None
    try:
        return decoding.decode(value.body, _MEMBERS)
    except msgspec.DecodeError, RecursionError, UnicodeError:
        return None

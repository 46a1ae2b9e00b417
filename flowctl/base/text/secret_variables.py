"""Decides which variables are secret, and therefore encrypted and masked. Pure."""

import re
import shlex
from collections.abc import Iterator, Mapping
from urllib.parse import unquote

from flowctl.base.text.secret_forms import MASK, MIN_LENGTH

_SECRET_WORD = re.compile(
    "secret(?!ar)|passw|passphrase|credential|private|webhook_url"
    "|token(?:s|id|key|value|str|string)?(?![a-z])"
)
"""TOKEN counts as a word, but not in TOKENIZER."""
_TOKEN_IN_CAMEL_CASE = re.compile("(?<=[Tt]oken)(?=[A-Z])")
_SHORT_WORD = re.compile("(?:key|pass|pwd|salt|dsn|auth)s?(?![a-z])")
"""These count only at the end of a word: not in KEYBOARD or AUTHOR."""
_DESCRIPTION = re.compile(
    "_(?:file|path|dir|url|host|domain|user|username|name|prefix|method|mode|type|backend)$"
)
"""The end of a name such as KEY_FILE, whose value is not the key."""
_SECRET_NUMBER = re.compile("(?:passw(?:or)?d|passphrase|secret|token|key|pass|pwd|salt)(?![a-z])")
_SWITCHES = frozenset({"true", "false", "yes", "no", "on", "off", "none", "null"})
_SHORT_NUMBER = re.compile(r"[0-9.]{1,7}")
_LIMIT = re.compile(
    "(?:^|_)(?:min|max|ttl|timeout|length|size|bits|rounds|days|seconds|expiry|lifetime)(?:_|$)"
)
_URL_PASSWORD = re.compile(r"://[^\s/:@]*:([^\s/]+)@")
_SERVER = re.compile(r"\w+://[\w.-]+(?::\d+)?/?")
_PARAMETER = re.compile(r"(?:^|[?&;\s])([\w.-]+)=('[^']*'|[^&;\s]+)")
"""In the query of a URL, or in a connection string such as `host=db password=x`."""
_SIGNATURES = ("sig", "signature")
_ASSIGNMENT = re.compile(r"^((?:--[\w-]+=)?(\w[\w.-]*)=)(.*)", re.DOTALL)


def secret_parts(variables: Mapping[str, str]) -> Iterator[str]:
    """Yield the values whose names indicate a secret, and the passwords inside all values.

    >>> variables = {"API_KEY_2": "abcd", "MAX_TOKENS": "1000", "DB": "pg://db?password=efgh"}
    >>> list(secret_parts(variables))
    ['abcd', 'efgh']
    """
    for name, value in variables.items():
        if _has_secret_name(name, value):
            yield value
        for password in _passwords(value):
            yield from dict.fromkeys((password, unquote(password)))


def is_secret(name: str, value: str) -> bool:
    """Return whether a variable is a secret or contains one.

    >>> is_secret("DB", "pg://shop:hush@db"), is_secret("DB", "pg://db"), is_secret("API_KEY", "")
    (True, False, False)
    >>> is_secret("SECRET_FILE", "/run/key"), is_secret("TOKEN_TTL", "15min")
    (False, False)
    >>> [is_secret("WEBHOOK_URL", url) for url in ("http://web:80/", "http://web:80/T4711")]
    [False, True]
    """
    lowered = name.lower()
    is_described = _DESCRIPTION.search(lowered) and "webhook" not in lowered
    is_setting = is_described or _LIMIT.search(lowered) or _SERVER.fullmatch(value)
    parts = _passwords(value) if is_setting else secret_parts({name: value})
    return any(len(part) >= MIN_LENGTH for part in parts)


def hidden(name: str, value: str) -> str:
    """Return the value of a variable without its secrets.

    >>> hidden("API_TOKEN", "abcd"), hidden("DB", "pg://shop:hush@db"), hidden("ZONE", "north")
    ('***', 'pg://shop:***@db', 'north')
    """
    for part in secret_parts({name: value}) if is_secret(name, value) else ():
        value = value.replace(part, MASK) if len(part) >= MIN_LENGTH else value
    return value


def is_hidden(name: str, value: str) -> bool:
    """Return whether a value is a result of `hidden` that lacks something."""
    return MASK in value and MASK in secret_parts({name: value})


def hidden_command(command: str) -> str:
    """Return a command line without the secrets in its words `NAME=VALUE`.

    >>> hidden_command("update --env API_TOKEN=abcd '--env=PASSWORD=a b c' --env A=1234")
    "update --env 'API_TOKEN=***' '--env=PASSWORD=***' --env A=1234"
    """
    if "=" not in command:
        return command
    try:
        words = shlex.split(command)
    except ValueError:  # it was shortened within quotes
        words = command.split()

    shown = [
        _ASSIGNMENT.sub(lambda part: part[1] + hidden(part[2], part[3]), word) for word in words
    ]
    return command if shown == words else shlex.join(shown)


def _passwords(value: str) -> Iterator[str]:
    yield from _URL_PASSWORD.findall(value)
    for name, text in _PARAMETER.findall(value):
        if name.lower().endswith(_SIGNATURES) or _has_secret_name(name, text):
            yield text.strip("'")


def _has_secret_name(name: str, value: str) -> bool:
    """Return whether to mask a value; switches and limits would match ordinary output."""
    name = _TOKEN_IN_CAMEL_CASE.sub("_", name).lower()
    if value.lower() in _SWITCHES:
        return False
    if _SHORT_NUMBER.fullmatch(value):
        return bool(_SECRET_NUMBER.search(name)) and not _LIMIT.search(name)
    if _SECRET_WORD.search(name):
        return True
    return bool(_SHORT_WORD.search(name)) and not _DESCRIPTION.search(name)

"""Removes secrets from texts and documents that leave the cluster.

Known values are replaced wherever they occur. Other passwords, tokens and keys are recognized by
what surrounds them, such as `password=` or a URL.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from flowctl.base.config.adaptor_urls import secrets_in
from flowctl.base.config.settings import Settings
from flowctl.base.text.secret_forms import forms_of
from flowctl.errors import FlowError
from flowctl.services.control import Control
lazy from flowctl.services import secret_keys
lazy from flowctl.services.access import contexts

STARS = "***"
_SHORTEST_VARIABLE = 6
"""The minimum length of a value of a recipe's variable that is treated as a secret.

Shorter ones, such as `yes` or `8080`, would match other text everywhere.
"""
_NAME = (
    r"(?:password|passwd|passphrase|secret|token|(?:api|access|private)[_-]?key|credential"
    r"|authorization|cookie)"
)
_SECRET_NAME = re.compile(_NAME, re.IGNORECASE)
_NAMED = "passw passphrase secret token key credential authorization cookie"
_PATTERNS = tuple(
    (tuple(hints.split(" ")), re.compile(pattern, flags), replacement)
    for hints, pattern, flags, replacement in (
        # User and password, or a token alone, in a URL
        (
            "://",
            r"(\w://[^\s/:@]{0,256}:)(?!\d+[/?#])[^\s@\"']{1,2048}@",
            0,
            rf"\1{STARS}@",
        ),
        ("://", r"(https?://)[^\s/:@]{1,2048}@", re.IGNORECASE, rf"\1{STARS}@"),
        (
            "bearer basic digest",
            r"\b(Bearer|Basic|Digest)\s+[\w.~+/=-]{6,}",
            re.IGNORECASE,
            rf"\1 {STARS}",
        ),
        # A JSON web token
        ("eyj", r"\beyJ[\w-]{8,}\.[\w-]+\.[\w-]*", 0, STARS),
        (
            "authorization cookie",
            r"((?:authorization|cookie): *)[^\s\"'][^\n\"']*",
            re.IGNORECASE,
            rf"\1{STARS}",
        ),
        # A value in quotes, then others
        (
            _NAMED,
            rf"({_NAME}\w{{0,64}}[\"']?\s*(?:=>|[:=])\s*)([\"'])(?:(?!\2)[^\\\n]|\\.)+\2",
            re.IGNORECASE,
            rf"\1\2{STARS}\2",
        ),
        (
            _NAMED,
            rf"({_NAME}\w{{0,64}}[\"']?\s*(?:=>|[:=])\s*[\"']?)[^\s\"',;&}}]+",
            re.IGNORECASE,
            rf"\1{STARS}",
        ),
        (
            "private key",
            r"-----BEGIN [^-]*PRIVATE KEY-----.*?(?:-----END [^-]*-----|\Z)",
            re.DOTALL,
            STARS,
        ),
        # A line of an encoded key
        ("", r"^(?![0-9a-f]+$)[A-Za-z0-9+/=]{40,}$", re.MULTILINE, STARS),
        (
            "flowctl_ gh glpat- xox akia sk-",
            r"\b(?:flowctl_|gh[pousr]_|glpat-|xox[a-z]-|AKIA|sk-)[\w-]{10,}",
            0,
            STARS,
        ),
    )
)
"""Hints, pattern and replacement.

The hints are words in lower case, one of which is in every match: searching for them first is much
faster.
"""
_SWITCHES = frozenset({"true", "false", "none", "null"})
"""Values of variables such as TOKENIZERS_PARALLELISM."""
_IDENTIFIERS = frozenset(
    {
        "name",
        "source",
        "target",
        "task",
        "module",
        "network",
        "processor",
        "agent",
        "host",
        "kind",
        "type",
        "route",
        "argument",
        "gather",
        "group",
        "secret",
        "credentials",
        "library",
    }
)
"""Keys of names that other objects refer to, and of names of secrets."""
_WORD = re.compile(r"[^\s\"'(),:;=\[\]{}<>|]{6,}")
_IS_DATUM = re.compile(r"[\d@]|.{16}")
"""What distinguishes numbers, addresses and IDs from words that also occur in messages."""


class Redactor:
    """Replaces secrets, and data of payloads, by stars."""

    def __init__(self, secrets: Iterable[str] = (), payloads: Iterable[str] = ()) -> None:
        self._data = {
            word
            for payload in payloads
            for word in _WORD.findall(payload)
            if _IS_DATUM.search(word)
        }
        known = {form for secret in secrets for form in forms_of(secret)}
        self._secrets = sorted(known, key=len, reverse=True)
        self._known = re.compile("|".join(map(re.escape, self._secrets)))

    def text(self, text: str) -> str:
        """Return a text without secrets.

        >>> Redactor(["hunter2"]).text("got hunter2 from amqp://me:guest@mq/ token=abc")
        'got *** from amqp://me:***@mq/ token=***'
        """
        if any(secret in text for secret in self._secrets):
            text = self._known.sub(STARS, text)
        lowered = text.lower()
        for hints, pattern, replacement in _PATTERNS:
            if any(hint in lowered for hint in hints):
                text = pattern.sub(replacement, text)
        if self._data:
            text = _WORD.sub(lambda word: STARS if word[0] in self._data else word[0], text)
        return text

    def value(self, value: Any) -> Any:
        """Return a document of dicts, lists and texts without secrets and values of variables.

        >>> Redactor().value({"env": {"A": "1", "B": {"secret": "b"}}, "db_password": "x"})
        {'env': {'A': '***', 'B': {'secret': 'b'}}, 'db_password': '***'}
        """
        if isinstance(value, str):
            return self.text(value)
        if isinstance(value, list | tuple):
            return [self.value(member) for member in value]
        if isinstance(value, dict):
            return {key: self._member(str(key), member) for key, member in value.items()}
        return value

    def _member(self, key: str, value: Any) -> Any:
        """Return the redacted value of a key of a dict."""
        if key == "env" and isinstance(value, dict):
            return {
                name: STARS if isinstance(member, str) else member for name, member in value.items()
            }
        if isinstance(value, list | tuple) and key not in _IDENTIFIERS:
            return [self._member(key, member) for member in value]
        if not isinstance(value, str):
            return self.value(value)
        if key in _IDENTIFIERS:
            return value
        return STARS if value and _SECRET_NAME.search(key) else self.text(value)


def of_url(url: str) -> Iterator[str]:
    """Yield the passwords in a URL.

    >>> list(of_url("postgresql://me:a%40b@db/x?password=c&sslmode=require"))
    ['a%40b', 'c']
    """
    try:
        parts = urlsplit(url)
        password = parts.password
    except ValueError:
        return
    if password:
        yield password
    yield from (value for name, value in parse_qsl(parts.query) if _SECRET_NAME.search(name))


def of_machine(settings: Settings, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield the secrets in settings, contexts and environment variables."""
    known = [settings.state, settings.broker, *settings.adaptors]
    for adaptor in settings.adaptors:
        yield from secrets_in(adaptor)
    for context in contexts.list_contexts(settings):
        known += [context.state, context.broker]
    for name, value in environ.items():
        if _SECRET_NAME.search(name) and value.lower() not in _SWITCHES:
            yield value
        known.append(value)
    for url in known:
        if "://" in url:
            yield from of_url(url)


def of_cluster(control: Control) -> Iterator[str]:
    """Yield the values of variables in recipes, and of secrets that this machine can decrypt.

    Raises:
        StateUnavailable: the database does not answer.
    """
    for processor in control.store.flows.processors(""):
        values = [value for value in processor.spec.env.values() if isinstance(value, str)]
        yield from (value for value in values if len(value) >= _SHORTEST_VARIABLE)
    keys = secret_keys.PrivateKeys(control.settings.secret_keys)
    for secret in control.store.secrets.list_secrets():
        try:
            yield keys.decrypt(secret)
        except FlowError:
            continue  # only hosts with its key can write it into their logs

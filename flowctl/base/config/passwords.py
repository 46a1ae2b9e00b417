"""Passwords that replace those in the URLs of running processes; `flowctl host passwd` writes them.

A process keeps the URLs that it was started with, and reads this file before each new connection. A
server knows one password of a user at a time, so during a change the file lists both, and they are
tried in turn. An entry applies only to URLs with a password that it knows: one that was set in
another way is used as it is.
"""

import json
import os
import re
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote, unquote
lazy from hashlib import sha256

from flowctl.base.system import users
from flowctl.base.system.files import DIRECTORY, NOFOLLOW, NONBLOCK, open_atomically, set_owner
from flowctl.errors import Misconfigured
lazy from flowctl.base.system import file_locks

Candidates = Callable[[], Sequence[str]]
"""Returns the passwords to try for a new connection, in order; none means that of the URL."""
_URL = re.compile(
    r"(?P<scheme>[\w+]+)://(?:(?P<user>[^:/?]*)(?::(?P<password>[^/?]*))?@)?(?P<place>[^/?@]*)"
)


class _Entry(NamedTuple):
    """The passwords of one user at one server."""

    passwords: tuple[str, ...] = ()
    """Oldest first: in this order, one of them is accepted even if the server changes in between.
    """
    known: tuple[str, ...] = ()
    """Digests of these and of all earlier ones."""


def login_of(url: str) -> str:
    """Return the server and the user of a URL; empty if it names no user.

    >>> login_of("pyamqp://me:secret@mq:5672//"), login_of("postgresql://db/flow?user=me")
    ('amqp://me@mq:5672', 'postgresql://me@db')
    """
    match = _URL.match(url)
    user = user_of(url)
    if not match or not user:
        return ""
    kind = "amqp" if _is_broker(url) else "postgresql"
    return f"{kind}://{quote(user, safe='')}@{match['place']}"


def user_of(url: str) -> str:
    """Return the user of a URL; empty if it names none."""
    return unquote(url[slice(*_span(url, "user"))])


def password_of(url: str) -> str:
    """Return the password of a URL; empty if it has none.

    >>> password_of("amqps://me:a%2Fb@mq/?password=of-the-key"), password_of("postgresql://me@db/x")
    ('a/b', '')
    """
    return unquote(url[slice(*_span(url, "password"))])


def with_password(url: str, password: str) -> str:
    """Return a URL that has a password with another one; the rest of it stays as it is written.

    >>> with_password("postgresql://me@db/flow?password=old&sslmode=require", "a/b")
    'postgresql://me@db/flow?password=a%2Fb&sslmode=require'
    """
    start, end = _span(url, "password")
    return f"{url[:start]}{quote(password, safe='')}{url[end:]}" if start else url


def read_passwords(file: Path, url: str) -> tuple[str, ...]:
    """Return the passwords that replace that of a URL, oldest first; several during a change."""
    entry = _read(file).get(login_of(url))
    return entry.passwords if entry and _digest(url, password_of(url)) in entry.known else ()


def renew_url(file: Path, url: str) -> str:
    """Return a URL with the password that has replaced its own, if one has."""
    replacements = read_passwords(file, url)
    return with_password(url, replacements[0]) if replacements else url


def add(file: Path, url: str, password: str) -> None:
    """Let processes with this URL try a password after the present ones.

    Raises:
        Misconfigured: the file cannot be written.
    """
    _put(file, url, lambda present: (*present, password))


def replace(file: Path, url: str, password: str) -> None:
    """Let processes with this URL, or with an earlier password in it, use only this password.

    Raises:
        Misconfigured: the file cannot be written.
    """
    _put(file, url, lambda _present: (password,))


def forget(file: Path, url: str) -> None:
    """Remove the passwords of the user of a URL.

    Raises:
        Misconfigured: the file cannot be written.
    """
    with _edit_entries(file) as entries:
        entries.pop(login_of(url), None)


def keep_only(file: Path, logins: Container[str]) -> None:
    """Remove the passwords of all other logins.

    Raises:
        Misconfigured: the file cannot be written.
    """
    if others := [login for login in _read(file) if login not in logins]:
        with _edit_entries(file) as entries:
            for login in others:
                entries.pop(login, None)


def copy(source: Path, target: Path, logins: Container[str]) -> None:
    """Let another file have the passwords of some logins, and no others.

    Raises:
        Misconfigured: it cannot be written.
    """
    chosen = {login: entry for login, entry in _read(source).items() if login in logins}
    if chosen != _read(target):
        with _edit_entries(target) as entries:
            entries.clear()
            entries.update(chosen)


def _put(file: Path, url: str, choose: Callable[[tuple[str, ...]], tuple[str, ...]]) -> None:
    login = login_of(url)
    in_url = password_of(url)
    with _edit_entries(file) as entries:
        before = entries.get(login, _Entry())
        is_known = _digest(url, in_url) in before.known
        chosen = choose(before.passwords if is_known else (in_url,))
        known = (*before.known, *(_digest(url, password) for password in (in_url, *chosen)))
        entries[login] = _Entry(tuple(dict.fromkeys(chosen)), tuple(dict.fromkeys(known)))


def _is_broker(url: str) -> bool:
    return "mq" in url.partition(":")[0].lower()


def _span(url: str, name: str) -> tuple[int, int]:
    """Return where the user or the password is in a URL; (0, 0) if nowhere."""
    # For libpq, an option overrides the first part. For RabbitMQ, `password` is that of a key file.
    if not _is_broker(url) and (option := re.search(rf"[?&]{name}=([^&]*)", url)):
        return option.span(1)
    match = _URL.match(url)
    return match.span(name) if match and match[name] is not None else (0, 0)


def _digest(url: str, password: str) -> str:
    return sha256(f"{login_of(url)} {password}".encode()).hexdigest()


def _read(file: Path, folder: int | None = None) -> dict[str, _Entry]:
    """Return the entries by login; none if the file is missing or unreadable."""
    try:
        flags = os.O_RDONLY | NOFOLLOW | NONBLOCK
        with os.fdopen(os.open(file, flags, dir_fd=folder), "rb") as stream:
            document = json.load(stream)
        return {
            login: _Entry(tuple(map(str, entry["passwords"])), tuple(entry["known"]))
            for login, entry in document.items()
        }
    except OSError, ValueError, TypeError, KeyError, AttributeError:
        return {}


@contextmanager
def _edit_entries(file: Path) -> Iterator[dict[str, _Entry]]:
    """Yield the entries, and write them afterwards; other writers wait."""
    try:
        # Root writes into the folder of the daemons' user, who must not redirect that with a link.
        is_foreign = file.parent.parent.stat().st_uid not in (0, users.own_id())
        flags = os.O_RDONLY | DIRECTORY | (NOFOLLOW if is_foreign else 0)
        folder = os.open(file.parent, flags)
        try:
            file_locks.lock(folder)
            entries = _read(Path(file.name), folder)
            yield entries
            _write(file.name, folder, entries)
        finally:
            os.close(folder)
    except OSError as error:
        raise Misconfigured(f"cannot write {file}: {error.strerror}") from error


def _write(name: str, folder: int, entries: dict[str, _Entry]) -> None:
    """Replace the file durably, readable only by the owner of its folder."""
    owner = os.fstat(folder)
    document = {
        login: {"passwords": entry.passwords, "known": entry.known}
        for login, entry in entries.items()
    }
    with open_atomically(Path(name), dir_fd=folder) as stream:
        if users.is_root():
            set_owner(stream.fileno(), owner.st_uid, owner.st_gid)
        stream.write(json.dumps(document, indent=2).encode())

"""The steps of `flowctl host passwd` that run on a host, over SSH. No process is restarted.

The URLs in `config.json` and in the credential files are for daemons that start later. Running
ones, and their workers, read `flowctl.base.config.passwords`.

Passwords are stored by login, such as `amqp://me@mq:5672`. `config` is the content of
`config.json`.
"""

import os
import socket
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

import msgspec
from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.config import passwords
from flowctl.base.config.credentials import SERVERS, read_secret
from flowctl.base.system.files import open_atomically
from flowctl.errors import Refused
from flowctl.features.hosts.rules.host_install import CONFIG_FILE, HostConfig
lazy from flowctl.broker.connect import open_broker
lazy from flowctl.state.store import open_store


class PasswordStep(StrEnum):
    """A step on a host; each can be repeated."""

    CHECK = "check"
    """Change nothing."""
    OFFER = "offer"
    """Let processes try the new passwords when the present ones are refused."""
    FINISH = "finish"
    """Keep only the new passwords, after the servers have accepted them."""
    FORGET = "forget"
    """Only remove the passwords that no process needs, as `FINISH` does too."""


class PasswordRequest(Struct, frozen=True, kw_only=True):
    """A step for the logins of one cluster."""

    step: PasswordStep
    logins: dict[str, str]
    """The new password of each login; empty for a check."""


class PasswordAnswer(Struct, frozen=True, kw_only=True):
    """The outcome of a step."""

    agent: str
    is_used: bool
    """Whether the host has a URL with one of the logins."""


@dataclass(frozen=True)
class HostFiles:
    """The files of a host that contain passwords."""

    place: Path
    """The folder of the installation."""
    passwords: Path
    credentials: Path | None
    """The folder of the credential files, if the daemons run under systemd."""
    used_logins: frozenset[str] | None = None
    """The logins of the daemons, if known. The agent can read `passwords`, which gets no others."""

    def is_used(self, url: str) -> bool:
        """Return whether a running process may have the login of a URL."""
        return self.used_logins is None or passwords.login_of(url) in self.used_logins


def run(request: PasswordRequest, files: HostFiles) -> PasswordAnswer:
    """Carry out a step.

    Raises:
        Refused: a process of this host would be locked out.
        Unavailable: a server does not accept its new password.
    """
    config = decoding.decode((files.place / CONFIG_FILE).read_bytes(), HostConfig)
    stored = {file: read_secret(file) for file in _credential_files(files)}
    urls = _with_logins([*config.all_urls, *stored.values()], request, files)
    new = {url: request.logins[passwords.login_of(url)] for url in urls}

    if request.step is PasswordStep.OFFER:
        for url, password in new.items():
            if files.is_used(url):
                passwords.add(files.passwords, url, password)

    if request.step is PasswordStep.FINISH:
        for url, password in new.items():
            log_in(passwords.with_password(url, password))
            if files.is_used(url):
                passwords.replace(files.passwords, url, password)
        _store(config, stored, {url: passwords.with_password(url, new[url]) for url in new}, files)

    is_last = request.step in (PasswordStep.FINISH, PasswordStep.FORGET)
    if is_last and files.used_logins is not None:
        passwords.keep_only(files.passwords, files.used_logins)

    return PasswordAnswer(agent=socket.gethostname(), is_used=bool(urls))


def log_in(url: str) -> None:
    """Open a new connection to a server, with only the password in its URL.

    Raises:
        Unavailable: it does not answer, or refuses the login.
    """
    if url.startswith("amqp"):
        with closing(open_broker(url, name="flowctl host passwd")) as broker:
            broker.check()
    else:
        with closing(open_store(url)) as store:
            store.check()


def rewrite(file: Path, text: str) -> None:
    """Replace the content of a file in one step; it keeps its owner and its mode."""
    file = file.resolve()
    before = file.stat()
    with open_atomically(file) as stream:
        os.fchown(stream.fileno(), before.st_uid, before.st_gid)
        os.fchmod(stream.fileno(), before.st_mode & 0o777)
        stream.write(text.encode())


def _credential_files(files: HostFiles) -> Iterator[Path]:
    """Yield the common files, and those of single daemons."""
    if files.credentials:
        for name in SERVERS:
            yield from sorted(files.credentials.glob(f"flowctl*.{name}"))


def _with_logins(urls: list[str], request: PasswordRequest, files: HostFiles) -> list[str]:
    """Return the URLs whose passwords change.

    Raises:
        Refused: it is unclear whether a URL is one of them, or which password is valid.
    """
    users = {login.partition("@")[0] for login in request.logins}
    passwords_by_login: dict[str, set[str]] = {}

    for url in filter(passwords.password_of, urls):
        login = passwords.login_of(url)
        if login in request.logins:
            valid = passwords.password_of(passwords.renew_url(files.passwords, url))
            passwords_by_login.setdefault(login, set()).add(valid)

        if login.partition("@")[0] in users and login not in request.logins:
            raise Refused(
                f"it uses {login}: another cluster, or another address of this one",
                remedy="use the same addresses everywhere: flowctl host install HOST",
            )
        if len(passwords_by_login.get(login, ())) > 1:
            raise Refused(
                f"its files contain different passwords for {login}",
                remedy="correct its credential files, or run: flowctl host install HOST",
            )

    return [
        url
        for url in urls
        if passwords.password_of(url) and passwords.login_of(url) in passwords_by_login
    ]


def _store(
    config: HostConfig, stored: dict[Path, str], new: dict[str, str], files: HostFiles
) -> None:
    """Replace URLs in the files from which daemons start."""
    for file, url in stored.items():
        if url in new:
            rewrite(file, f"{new[url]}\n")
    changed = config.with_urls(lambda url: new.get(url, url))
    rewrite(files.place / CONFIG_FILE, msgspec.json.encode(changed).decode())

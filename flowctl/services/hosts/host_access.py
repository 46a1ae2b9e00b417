"""Connects to a host as the user who owns its installation: root, also through sudo, or the login itself."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from flowctl.errors import Denied
from flowctl.planning import host_install
from flowctl.planning.host_install import Login
from flowctl.services.hosts.addresses import HostAddress
from flowctl.services.hosts.ssh import Shell, reach


class Access(NamedTuple):
    """The way to the installation of a host."""

    shell: Shell
    login: Login
    is_root: bool
    denial: Denied | None = None
    """Why the login does not act as root, although that would give it services."""

    @property
    def has_services(self) -> bool:
        """Whether the daemons run under systemd."""
        return self.is_root and self.login.has_systemd


@contextmanager
def connect(host: HostAddress, report: Callable[[str], None]) -> Iterator[Shell]:
    """Yield a shell of the user who owns the installation on a host, or will own it."""
    with enter(host, report) as access:
        yield access.shell


@contextmanager
def enter(host: HostAddress, report: Callable[[str], None]) -> Iterator[Access]:
    """Connect to a host for a `with` block.

    Raises:
        Unavailable: the host does not respond.
        Denied: it does not accept the login, or the installation is that of root and sudo fails.
    """
    with reach(host.address, key=host.key, report=report) as shell:
        yield choose_user(shell, host.path)


def choose_user(shell: Shell, path: str) -> Access:
    """Return the access to the installation folder `path`; empty means the default one."""
    login = host_install.answer(shell.run(["sh", "-c", host_install.LOGIN, "sh", path]), Login)
    if login.is_root or not login.prefers_root:
        return Access(shell, login, is_root=login.is_root)
    try:
        return Access(shell.as_root(), login, is_root=True)
    except Denied as denial:
        if login.needs_root:
            raise
        return Access(shell, login, is_root=False, denial=denial)

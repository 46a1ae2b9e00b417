"""Connects to a host as the owner of its installation: root, also through sudo, or the login."""

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from flowctl.errors import Denied, Refused
from flowctl.features.hosts.rules.host_install import Login
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.ssh import Shell, reach
lazy from flowctl.features.hosts.rules import host_install

_PYTHON = re.compile(r"(?!-)([^=]*/)?python[\d.]*t?")
_OTHER_OWNER = """
case $1 in "~/"*) program=$HOME${1#?} ;; /*) program=$1 ;; *) program=$PWD/$1 ;; esac
for file in "$program" "$(readlink -m -- "$program")"; do
    shared="-perm -0002"
    until [ "$file" = / ]; do
        if [ -e "$file" ] || [ -L "$file" ]; then
            found=$(find "$file" -maxdepth 0 \\( ! -user 0 ! -user "$(id -u)" \
-o ! -type l $shared \\))
            [ -z "$found" ] || { echo "file=$found"; exit; }
            shared="-perm -0002 ! -perm -1000"
        fi
        file=$(dirname -- "$file")
    done
done
echo file=
"""
"""Prints the first file on the way to a program that another user can change.

Root and the login do not count. A folder such as /tmp is safe only for what already exists in it.
"""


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
        check_owners(shell, host)
        yield choose_user(shell, host.path)


def check_owners(shell: Shell, host: HostAddress) -> None:
    """Check the programs that only the database names.

    Daemons, and so their functions, may write to the database.

    Raises:
        Refused: another user of the host could have chosen what one of them does.
    """
    programs = (
        ("--path", host.path, f"{host.path}/{host_install.CURRENT}/bin/flowctl"),
        ("--python", host.python, host.python),
    )

    for option, value, program in programs:
        if value not in host.unconfirmed:
            continue

        reason = ""
        if option == "--python" and not _PYTHON.fullmatch(value):
            reason = "is not the name of a Python"
        elif "/" in program:
            output = shell.run(["sh", "-c", _OTHER_OWNER, "sh", program])
            if file := output.rpartition("file=")[2].strip():
                reason = f"is not safe: another user can change {file}"

        if reason:
            raise Refused(
                f'"{value}" in the list of hosts {reason}',
                remedy=f"if you trust it, add {option} {shlex.quote(value)}",
            )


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

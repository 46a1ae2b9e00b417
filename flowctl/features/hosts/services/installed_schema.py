"""Whether the release that a host runs can start on the migrated database.

Only then can the host return to it.
"""

from msgspec import Struct

from flowctl.features.hosts.rules.host_install import answer
from flowctl.features.hosts.services.ssh import Shell
from flowctl.state import schema

_PROBE = """
import pathlib, sys
found = pathlib.Path(sys.argv[1]).glob("lib/python*/site-packages/flowctl/state/migrations/\
[0-9][0-9][0-9][0-9]_*.sql")
own = [file for file in found \
if not file.read_bytes().startswith(b"-- Added by flowctl host upgrade")]
print('{"version": %d}' % max((int(file.name[:4]) for file in own), default=0))
"""
"""An installation of 0.1.0 can contain marked copies of later migrations, which are not its own."""


class _Installed(Struct, frozen=True):
    version: int
    """The number of its last migration; 0 if it has none."""


def start_obstacle(shell: Shell, python: str, folder: str, present: int) -> str:
    """Return why the release in `folder` cannot start on schema `present`; empty if it can."""
    version = answer(shell.run([python, "-c", _PROBE, folder]), _Installed).version
    if not version:
        return "its installation is incomplete"
    for number, name in schema.migrations():
        if number <= present and schema.needs(name) > version:
            return f"migration {name.removesuffix('.sql')} of the database excludes it"
    return ""

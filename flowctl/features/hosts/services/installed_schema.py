"""Whether the release that a host runs can start on the migrated database.

Only then can the host return to it.
"""

import re

from flowctl.features.hosts.services.ssh import Shell
from flowctl.state import schema

_LIST = 'ls -- "$1"/lib/python*/site-packages/flowctl/state/migrations 2>/dev/null || true'
_MIGRATION = re.compile(r"^(\d{4})_\w+\.sql$", re.MULTILINE)


def start_obstacle(shell: Shell, folder: str, present: int) -> str:
    """Return why the release in `folder` cannot start on schema `present`; empty if it can."""
    listing = shell.run(["sh", "-c", _LIST, "sh", folder])
    version = max(map(int, _MIGRATION.findall(listing)), default=0)
    if not version:
        return "its installation is incomplete"
    for number, name in schema.migrations():
        if number <= present and schema.needs(name) > version:
            return f"migration {name.removesuffix('.sql')} of the database excludes it"
    return ""

"""Moves a host to users for its apps, from a release up to 0.9.0.

These functions run on the host. `agentd/upgrade_settings.py` finds the settings that its apps need.
The earlier release refuses a file with these settings, so they are written only with the switch.
"""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

lazy import tomlkit

from flowctl.base.config import app_settings, toml_source
from flowctl.base.config.settings import REPLACED
from flowctl.base.system.users import find_account
from flowctl.features.hosts.services import daemon_users, host_logins

_FOUND = "app-settings.json"
"""The file of a release with what its check has found."""
EARLIER = ".earlier"
"""The ending of the copy of the settings from before the switch."""
_HOME = daemon_users.STATE / daemon_users.OF_AGENT
_USUAL_FOLDERS = {"/tmp", "/var/tmp", "/run/userdb"}


def has_users(release: Path) -> bool:
    """Return whether the release in a folder keeps apps apart."""
    return any(release.glob("lib/*/site-packages/agentd/execution/sandbox.py"))


def keep_settings(output: str, release: Path) -> str:
    """Store the settings that a check has printed, and return its other lines."""
    lines = output.splitlines(keepends=True)
    for line in lines:
        if line.startswith(app_settings.FOUND):
            (release / _FOUND).write_text(line.removeprefix(app_settings.FOUND))
    return "".join(line for line in lines if not line.startswith(app_settings.FOUND))


def write_settings(release: Path, config: Path) -> None:
    """Put the settings that the check has found in place of those that they replace."""
    found = json.loads((release / _FOUND).read_text()) if (release / _FOUND).exists() else {}
    present = toml_source.read(config).document
    missing = {name: items for name, items in found.items() if items and name not in present}
    if not (missing or present.keys() & REPLACED):
        return

    if not config.exists():
        config.touch()
        config.chmod(0o644)
    shutil.copy2(config, config.with_suffix(EARLIER))

    document = tomlkit.parse(config.read_text())
    for name in present.keys() & REPLACED:
        del document[name]
    document.update(missing)
    host_logins.rewrite(config, tomlkit.dumps(document))


def lost_access(unit: str) -> Iterator[str]:
    """Yield a warning for each place of the agent's user that no check can assign to an app."""
    lines = re.findall(r"^ReadWritePaths=(.*)", unit, re.MULTILINE)
    folders = {path.lstrip("-+") for line in lines for path in line.split()} - _USUAL_FOLDERS
    places = [*map(Path, sorted(folders)), *(_HOME / name for name in (".aws", ".netrc", ".ssh"))]
    agent = find_account(daemon_users.OF_AGENT)

    for place in filter(Path.exists, places):
        status = place.stat()
        if agent and status.st_uid == agent.uid and not status.st_mode & 0o002:
            yield (
                f"warning: {place} belongs to the agent's user, so tasks and builds lose it; "
                'see "Upgrades" in docs/reference/isolation.md\n'
            )

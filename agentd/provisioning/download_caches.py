"""The caches of uv, pip and Poetry for builds, inside the cache of flowctl.

The agent removes them like unused environments, which it must not do with the caches that these
tools have for a user. A cache that the host has chosen for a tool is used, and left alone.
"""

import hashlib
import os
from collections.abc import Sequence
from pathlib import Path

from agentd.provisioning.builds import build_lock, tool_environment
from agentd.provisioning.index_settings import IndexSettings
from flowctl.base.clock import Clock

FOLDER = "downloads"
_TOOLS = ("pip", "uv", "poetry")


def shared(cache: Path, clock: Clock) -> dict[str, str]:
    """Return the variables with which the tools use the caches that all networks share."""
    host = IndexSettings(tool_environment())
    tools = [tool for tool in _TOOLS if not host.has_chosen_cache(tool)]
    return variables(folder_of(cache, "downloads", clock), tools)


def private(cache: Path, network: str, clock: Clock) -> dict[str, str]:
    """Return the variables that give a network its own caches; none without a network.

    Tools take cached files without a login.
    """
    return variables(folder_of(cache, f"downloads of {network}", clock)) if network else {}


def folder_of(cache: Path, owner: str, clock: Clock) -> Path:
    """Return the folder with the caches of one owner, and create it if it is missing."""
    folder = cache / FOLDER / hashlib.sha256(owner.encode()).hexdigest()[:24]
    with build_lock(folder, clock=clock):
        folder.mkdir(mode=0o700, exist_ok=True)
        os.utime(folder)  # so that it is not removed during this build
    return folder


def variables(folder: Path, tools: Sequence[str] = _TOOLS) -> dict[str, str]:
    """Return the variables with which tools keep their caches in a folder."""
    named = {f"{tool.upper()}_CACHE_DIR": str(folder / tool) for tool in tools}
    if "uv" in tools:
        # Environments must outlive the cache. As a variable, this also overrides a project's mode.
        mode = IndexSettings(tool_environment()).uv_link_mode
        named["UV_LINK_MODE"] = "clone" if mode in ("", "symlink") else mode
    return named

"""The two distributions of flowctl, which have the same files and differ in their dependencies."""

import os
import re
import sys
from contextlib import suppress
from pathlib import Path

from flowctl.errors import Misconfigured

CLUSTER = "flowctl-cluster"
"""All of flowctl. On the package index, "flowctl" is another program."""
CLIENT = "flowctl-client"
"""Depends only on the packages that an application needs to use a cluster.

Its extra `cluster` adds the other dependencies of `CLUSTER`.
"""
_OF_EXTRA = r'(?m)^Requires-Dist: ([\w.-]+)[^;\n]*; extra == "cluster"$'


def require_cluster(part: str) -> None:
    """Refuse a part of flowctl, such as "LocalFlow", where the client lacks its extra `cluster`.

    Raises:
        Misconfigured: the packages that the part needs may be missing.
    """
    installed = _installed()
    if _normalized(CLUSTER) in installed or _normalized(CLIENT) not in installed:
        return

    metadata = Path(installed[_normalized(CLIENT)], "METADATA").read_text(encoding="utf-8")
    if any(_normalized(name) not in installed for name in re.findall(_OF_EXTRA, metadata)):
        raise Misconfigured(
            f"{part} needs {CLIENT}[cluster], but only {CLIENT} is installed in {sys.prefix}",
            remedy='add the extra: pip install "PATH/.ci/client[cluster]", with your checkout',
        )


def _installed() -> dict[str, str]:
    """Return the folders of metadata, by distribution; importlib.metadata would slow commands."""
    folders = {}
    for place in reversed(sys.path):
        with suppress(OSError):
            for entry in os.listdir(place):  # noqa: PTH208
                if entry.endswith(".dist-info"):
                    folders[_normalized(entry.partition("-")[0])] = f"{place}/{entry}"
    return folders


def _normalized(name: str) -> str:
    return name.lower().replace("-", "_").replace(".", "_")

"""The two distributions of flowctl, which have the same files and differ in their dependencies."""

from __future__ import annotations

import os
import sys
from contextlib import suppress

from flowctl.errors import Misconfigured

CLUSTER = "flowctl-cluster"
"""All of flowctl. On the package index, "flowctl" is another program."""
CLIENT = "flowctl-client"
"""Depends only on the packages that an application needs to use a cluster."""


def require_cluster(part: str) -> None:
    """Refuse a part of flowctl, such as "LocalFlow", where only the client is installed.

    Raises:
        Misconfigured: the packages that the part needs may be missing.
    """
    if _installed() == {CLIENT}:
        raise Misconfigured(
            f"{part} needs {CLUSTER}, but only {CLIENT} is installed in {sys.prefix}",
            remedy="pip install PATH, with the checkout, wheel or git URL of the same version",
        )


def _installed() -> set[str]:
    """Return which of the two are installed; importlib.metadata would slow down each command."""
    names = set()
    for folder in sys.path:
        with suppress(OSError):
            entries = os.listdir(folder)  # noqa: PTH208
            names |= {entry.partition("-")[0] for entry in entries if entry.endswith(".dist-info")}
    return {name for name in (CLUSTER, CLIENT) if name.replace("-", "_") in names}

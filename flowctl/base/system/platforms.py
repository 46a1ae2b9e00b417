"""What only Linux offers, and how other systems report its absence."""

import logging
import sys
from functools import cache

from flowctl.errors import Refused

HAS_DAEMONS = sys.platform == "linux"
"""Whether the daemons, executors and the embedded broker run here."""
NAME = {"linux": "Linux", "darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)


def require_daemons() -> None:
    """Check that a cluster can run on this machine.

    Raises:
        Refused: it is not Linux.
    """
    require_linux(
        "the daemons of a cluster run",
        remedy="`flowctl run --local` and `flowctl try` need no daemons. For a cluster, run "
        "`docker compose up -d` in the checkout of flowctl, as docs/guides/containers.md shows"
        f"{', or use WSL' if sys.platform == 'win32' else ''}",
    )


def require_linux(subject: str, *, remedy: str) -> None:
    """Check that this is Linux; `subject` begins the message, as in "the daemons run".

    Raises:
        Refused: it is another system.
    """
    if not HAS_DAEMONS:
        raise Refused(f"{subject} only on Linux, not on {NAME}", remedy=remedy)


@cache
def warn_unenforced(limit: str) -> None:
    """Log once that this system does not enforce a limit."""
    logging.getLogger("flowctl").warning("%s is not enforced on %s", limit, NAME)

"""What this folder does differently on Windows, where it serves senders and local runs."""

from __future__ import annotations

import os
import sys


def share_read_only(descriptor: int) -> None:
    """Let every user read a file, and none change it; Windows could not delete it then."""
    if sys.platform != "win32":
        os.fchmod(descriptor, 0o444)

"""What tests need of the machine; `tests/suite/left_out.py` reports the tests that lack it."""

import os
import shutil

import pytest

SEPARATOR = "; run "
"""Between what is missing and the command that supplies it, in the reason of a skipped test."""
SERVERS = "make servers" if os.getuid() == 0 else "sudo make servers"
"""Installs what the quick tests need."""
PROGRAMS = "make programs" if os.getuid() == 0 else "sudo make programs"
"""Installs what all tests need."""


def need(present: bool, what: str, command: str = PROGRAMS) -> None:
    """Skip a test if `what` is missing; `command` supplies it, or is empty if no command does."""
    if not present:
        remedy = f"{SEPARATOR}{command}" if command else ""
        pytest.skip(f"missing {what}{remedy}")


def need_program(name: str, command: str = PROGRAMS) -> str:
    """Return the path of a program, or skip the test."""
    path = shutil.which(name)
    need(path is not None, name, command)
    return str(path)


def need_root() -> None:
    """Skip a test unless it runs as root."""
    need(os.geteuid() == 0, "the rights of root", "")

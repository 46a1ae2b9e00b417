"""Reads values that must not be on a command line, where histories would keep them."""

import sys
lazy import getpass

from flowctl.base.system import ssh_calls
from flowctl.cli.frame.session import Session, read_text
from flowctl.errors import InvalidInput


def read_secret(session: Session, prompt: str, command: str) -> str:
    """Return a value from stdin, or from two prompts that do not show it.

    Raises:
        InvalidInput: it is not text, the two entries differ, or prompts are disabled.
    """
    if not sys.stdin.isatty():
        value = read_text("-")
        return value.removesuffix("\r\n" if value.endswith("\r\n") else "\n")
    if not session.flags.is_interactive:
        raise InvalidInput("no value given", remedy=f"{command} < FILE")
    return _prompt_twice(prompt)


@ssh_calls.on_client
def _prompt_twice(prompt: str) -> str:
    value = getpass.getpass(f"{prompt}: ", stream=sys.stderr)
    if getpass.getpass("Again: ", stream=sys.stderr) != value:
        raise InvalidInput("the two values differ: nothing was changed")
    return value

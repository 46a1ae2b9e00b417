"""The values of `--var`."""

import re
from collections.abc import Sequence

from flowctl.errors import InvalidInput


def given_variables(assignments: Sequence[str] | None) -> dict[str, str]:
    """Return the variables by name; of two values for a name, the later one counts.

    >>> given_variables(["tag=v1", "url=http://a/?b=c", "tag="])
    {'tag': '', 'url': 'http://a/?b=c'}

    Raises:
        InvalidInput: one is not NAME=VALUE.
    """
    variables = {}
    for assignment in assignments or ():
        name, equals, value = assignment.partition("=")
        if not (equals and re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name)):
            raise InvalidInput(f'invalid --var "{name}"', remedy="write --var NAME=VALUE")
        variables[name] = value
    return variables

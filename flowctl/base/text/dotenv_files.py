"""Files of environment variables, such as `.env`, as applications use them.

Workers find the secrets to mask with these functions (`agentd/execution/own_secrets.py`).
"""

import io
import re

lazy from dotenv.parser import parse_stream

_NAME = re.compile(r"\.env(?:[._-].+)?|.+\.env")


def is_dotenv(name: str) -> bool:
    """Return whether a file has a name that is usual for variables."""
    return bool(_NAME.fullmatch(name))


def written_values(text: str) -> list[tuple[str, str]]:
    """Return the names and values of the valid lines; references stay as they are.

    >>> written_values("[settings]\\nexport A='1 2' # one\\nB = ${A}\\n'")
    [('A', '1 2'), ('B', '${A}')]
    """
    entries = parse_stream(io.StringIO(text, newline=None))
    return [(entry.key, entry.value) for entry in entries if entry.key and entry.value]

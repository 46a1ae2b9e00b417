"""Extracts the cause of a failure from the output of git, uv, pip or venv. Pure.

Users see the first line that reports an error, such as `error: No solution found`, followed by a
cause from other lines: the error of a compiler, of the network, or the innermost `cause:` below
that line.
"""

import re
from collections.abc import Mapping, Sequence

MAX_LENGTH = 500
_HEAD = re.compile(
    r"(?:error|fatal): (?!subprocess-exited)(.+)|× (.+)",  # noqa: RUF001
    re.IGNORECASE,
)
_CAUSE = re.compile(r"(?:cause: |caused by: |╰─▶ |├─▶ )(.+)", re.IGNORECASE)
_END = re.compile(r"(?:cause|caused by|hint|help|note): |[╰├]─▶ |\[", re.IGNORECASE)
"""A line that does not continue the preceding cause."""
_PACKAGE_BUILD = re.compile(r"failed to build|(?:did not run successfully\.$)", re.IGNORECASE)
_COMPILER = re.compile(r"\S+: fatal error: .+")
_EXCEPTION = re.compile(r"(?:[\w.]*(?:Error|Exception|Exit)|error): .+")
_PIP_PACKAGE = re.compile(r"Collecting (\S+)|Building wheel for (\S+)")
_NETWORK = re.compile(r".* connection broken by '.*(Failed to .+?)[\"']*\)': ")
"""A network error that kept pip from finding any version."""
_NO_LOGIN = re.compile(r"(An index URL .+ \(40[13] \w+\)|Authorization error accessing \S+)")
"""Why uv or Poetry found no version; its error names only the package."""
_FAILED_PACKAGE = re.compile(r"Failed to (?:download|install|fetch)[\w ]* `([\w.-]+)")
_NOT_FOUND = re.compile(
    r"Could not find a version|No solution found|not found in|version solving failed", re.IGNORECASE
)
_REFUSED = re.compile(
    r"\b40[13] (?:Unauthorized|Forbidden|Client Error)|Authorization error|User for "
)
_NO_REASON = "Could not read from remote repository."
"""The last line of git after ssh or the server has reported the reason."""
_NO_ENSUREPIP = "ensurepip is not"


def reason_in(output: Sequence[str]) -> str:
    """Return the cause of a failure in one line; empty if the program printed nothing.

    >>> reason_in(["Using Python 3.11", "error: No solution found", "  cause: there is no acme"])
    'No solution found: there is no acme'
    >>> reason_in(["h: Permission denied (publickey).", f"fatal: {_NO_REASON}", "Please make sure"])
    'h: Permission denied (publickey).'
    """
    lines = [line.strip() for line in output if line.strip()]
    if any(_NO_ENSUREPIP in line for line in lines):
        return "the venv module of Python lacks ensurepip: install the package python3-venv"
    reason = _first_reason(lines)
    for line in lines:
        if refused := _NO_LOGIN.search(line):
            return f"{reason}; {refused[1]}"[:MAX_LENGTH]
    return reason


def is_unresolved(message: str) -> bool:
    """Return whether an error says that the indexes have no suitable versions.

    >>> is_unresolved("No solution found: there is no version of acme==2")
    True
    """
    return bool(_NOT_FOUND.search(message))


def with_indexes(message: str, origins: Mapping[str, str], indexes: Sequence[str]) -> str:
    """Add to the first line of an error where its package was searched, and how to give a login.

    `origins` has the index of each locked package, and `indexes` are those of all others.

    >>> with_indexes("Failed to download `acme==1`: timeout", {"acme": "https://h/simple"}, [])
    'Failed to download `acme==1`: timeout (index: https://h/simple)'
    """
    first, newline, rest = message.partition("\n")
    named = _FAILED_PACKAGE.search(first)
    places = [origins[named[1]]] if named and named[1] in origins else indexes
    if places and (named or _NOT_FOUND.search(first)):
        first += f" (index: {', '.join(dict.fromkeys(places))})"
    if _REFUSED.search(message):
        first += "; give the login of the index in `env`, or in ~/.netrc of the agent"
    return first + newline + rest


def _first_reason(lines: Sequence[str]) -> str:
    number, head = _find_head(lines)
    if head == _NO_REASON and number:
        return lines[number - 1][:MAX_LENGTH]
    if not head:
        return lines[-1][:MAX_LENGTH] if lines else ""
    below = lines[number + 1 :]
    if _PACKAGE_BUILD.search(head):
        cause = _build_error(below)
        head = _name_package(head, lines[:number])
    else:
        network_errors = (match[1] for line in lines[:number] if (match := _NETWORK.match(line)))
        cause = next(network_errors, "") or _last_cause(below)
    return (f"{head.rstrip(':.')}: {cause}" if cause else head)[:MAX_LENGTH]


def _find_head(lines: Sequence[str]) -> tuple[int, str]:
    """Return the index and the text of the head; 0 and an empty text if there is none."""
    for number, line in enumerate(lines):
        if match := _HEAD.match(line):
            return number, match[1] or match[2]
    return 0, ""


def _last_cause(lines: Sequence[str]) -> str:
    """Return the innermost cause; older versions of uv wrap it over several lines."""
    cause: list[str] = []
    is_open = False
    for line in lines:
        if match := _CAUSE.match(line):
            cause = [match[1]]
            is_open = "─▶" in line
        elif is_open and not _END.match(line):
            cause.append(line)
        else:
            is_open = False
    return " ".join(cause)


def _build_error(lines: Sequence[str]) -> str:
    """Return the first compiler error, or the exception that ended the build of a package."""
    compiler = next((line for line in lines if _COMPILER.match(line)), "")
    output = lines[: lines.index("[end of output]")] if "[end of output]" in lines else lines
    exceptions = [line for line in output if _EXCEPTION.match(line)]
    return compiler or (exceptions[-1] if exceptions else _last_cause(lines))


def _name_package(head: str, before: Sequence[str]) -> str:
    """Add the package name, which pip prints only in earlier lines."""
    names = [match[1] or match[2] for line in before if (match := _PIP_PACKAGE.match(line))]
    return f"{names[-1]}: {head}" if names and names[-1] not in head else head

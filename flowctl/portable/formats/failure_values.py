"""A failure as a value: the description that error plugs receive, with a mark."""

from __future__ import annotations

import json
from typing import Any

FAILURE_MARK = "$failure"
"""The key that distinguishes it from a result."""
_IS_INPUT = "_flowctl_is_input"
_LONGEST_DETAILS = 64 << 10
"""Characters of their JSON."""


class Failure(Exception):
    """Why a call has no result; a handler or a list with `on_failure="keep"` receives it.

    A handler that raises the failure which it has received passes that on. Otherwise, raising one
    fails the call with its type and message, without further attempts.

    >>> failure = Failure("ValueError", "no such page", task="parse")
    >>> failure.type, str(failure)
    ('ValueError', 'ValueError: no such page')
    """

    def __init__(
        self,
        type: str,  # noqa: A002 - the names of its attributes
        message: str = "",
        *,
        traceback: str = "",
        task: str = "",
        call_id: str = "",
        input: Any = None,  # noqa: A002
        details: Any = None,
    ) -> None:
        if not (type and all(isinstance(text, str) for text in (type, message))):
            raise TypeError(
                f'Failure takes a type and a message as text, such as Failure("declined", '
                f'"the card has expired"); got {type!r} and {message!r}'
            )
        _check_details(details)

        super().__init__(type, message)
        self.description: dict[str, Any] = {
            "type": type,
            "message": message,
            "traceback": traceback,
            "socket": task,
            "call_id": call_id,
            "input": input,
            "details": details,
        }
        """All that is known of it, as an error plug delivers it to a `dict`."""

    @property
    def type(self) -> str:
        """The name of the exception, or a reason such as `rejected`, `deadline` or `cancelled`."""
        return str(self.description["type"])

    @property
    def message(self) -> str:
        """The message of the exception; after a rejection, such as `by ann: too expensive`."""
        return str(self.description["message"])

    @property
    def traceback(self) -> str:
        """The traceback of the function that failed; empty if it raised nothing."""
        return str(self.description["traceback"])

    @property
    def task(self) -> str:
        """The name of the task or approval that failed; empty if no step did."""
        socket = str(self.description["socket"])
        return socket.partition(".")[2] or socket

    @property
    def call_id(self) -> str:
        """The call that failed."""
        return str(self.description["call_id"])

    @property
    def input(self) -> Any:
        """The input of that call, as JSON values."""
        return self.description["input"]

    @property
    def details(self) -> Any:
        """Further JSON values: the violations of a schema, or `by` and `comment` of a rejection."""
        return self.description["details"]

    def __str__(self) -> str:
        return f"{self.type}: {self.message}" if self.message else self.type

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Failure) and self.description == other.description

    def __hash__(self) -> int:
        return hash((self.type, self.message, self.call_id))


def _check_details(details: Any) -> None:
    try:
        size = len(json.dumps(details, allow_nan=False))
    except (TypeError, ValueError) as error:
        raise TypeError(f"the details of a Failure must be JSON values: {error}") from None
    if size > _LONGEST_DETAILS:
        raise ValueError(f"the details of a Failure have {size:,} bytes, the limit is 64 KiB")


def set_input(failure: Failure, value: bool) -> None:
    """Note whether the running call has received a failure as its first argument."""
    setattr(failure, _IS_INPUT, value)


def is_input(error: BaseException) -> bool:
    """Return what `set_input` has noted."""
    return getattr(error, _IS_INPUT, False)


def is_marked(value: Any) -> bool:
    """Return whether a JSON value is a failure, and cannot be a result."""
    return type(value) is dict and value.get(FAILURE_MARK) is True

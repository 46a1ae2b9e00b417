"""Recognizes the messages of Celery whose sender hides arguments."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

STAND_IN = "$hidden"
"""The key in the entry `$celery` of the text that records and screens show instead of the input."""
_REPRS = ("argsrepr", "kwargsrepr")
_written: ContextVar[dict[str, Any] | None] = ContextVar("written", default=None)
"""The texts that Celery has written for the arguments of the task that is being sent."""


def noting_texts(send: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap `send_task_message`, so that `stand_in_of` notices headers that replace these texts.

    The option `headers` and the handlers of `before_task_publish` change them only later.
    """

    def send_task_message(producer: Any, name: str, message: Any, *args: Any, **named: Any) -> Any:
        headers = message[0]
        token = _written.set({key: headers.get(key) for key in _REPRS})
        try:
            return send(producer, name, message, *args, **named)
        finally:
            _written.reset(token)

    return send_task_message


def stand_in_of(message: dict[str, Any], app: Any) -> str:
    """Return the arguments as Celery's logs show them; empty if the message hides none."""
    # Celery writes its own `argsrepr` only into the headers; options become properties, too.
    headers = message["headers"]
    is_given = any(message["properties"].get(key) is not None for key in _REPRS)
    is_replaced = any(headers.get(key) != text for key, text in (_written.get() or {}).items())
    if not (is_given or is_replaced or _carries_hidden_task(message["body"], app)):
        return ""

    text = f"{headers.get('argsrepr')} {headers.get('kwargsrepr')}"
    return text.encode(errors="backslashreplace").decode()


def _carries_hidden_task(body: str | bytes, app: Any) -> bool:
    """Return whether a signature in a body, such as the rest of a chain, has hidden arguments."""
    data = body.encode(errors="replace") if isinstance(body, str) else body
    if b"subtask_type" not in data:  # every signature has this key, in any serializer
        return False
    names = (name for name, task in app.tasks.items() if getattr(task, "hide_input", False))
    return b"argsrepr" in data or any(name.encode() in data for name in names)

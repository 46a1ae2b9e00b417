"""Questions that every running agent answers once, for what is only known on its host."""

from __future__ import annotations

import threading
from collections.abc import Collection
from datetime import timedelta
from typing import Protocol, TypeVar

import msgspec
from msgspec import Struct

from flowctl import decoding
from flowctl.clock import time_left
from flowctl.model.cluster.log_requests import Ask
from flowctl.model.ids import new_id
from flowctl.services.control import Control

_PAUSE = 0.05


class Question(Struct, frozen=True, kw_only=True):
    """The request to agents; one field is set."""

    code_of: str = ""
    """The network whose code is compared."""
    images_unused_for: float = 0.0
    """List the container images that the host has not used for so many seconds."""
    since: str | None = "9999-12-31T00:00:00Z"
    """Agents of earlier versions treat every request as one for logs, and find none this new."""


class Answer(Protocol):
    """The answer of one agent."""

    @property
    def agent(self) -> str:
        """Its name."""


T = TypeVar("T", bound=Answer)


def ask(
    control: Control,
    question: Question,
    agents: Collection[str],
    answer: type[T],
    *,
    patience: float,
    question_id: str = "",
) -> list[T]:
    """Return the answers that arrive within `patience` seconds; stop when all agents have answered."""
    until = control.clock.now() + timedelta(seconds=2 * patience)
    body = msgspec.json.encode(question).decode()
    request = Ask(id=question_id or new_id(), body=body, asker="", expires_at=until)
    control.store.log_requests.put(request, control.clock.now())
    try:
        return _collect(control, request.id, agents, answer, patience)
    finally:
        control.store.log_requests.end(request.id)


def _collect(
    control: Control, request: str, agents: Collection[str], answer: type[T], patience: float
) -> list[T]:
    answers: list[T] = []
    pause = threading.Event()
    deadline = control.clock.monotonic() + time_left(patience)
    while control.clock.monotonic() < deadline:
        answers += [
            decoding.decode(text, answer) for text in control.store.log_requests.take(request)
        ]
        if set(agents) <= {received.agent for received in answers}:
            break
        pause.wait(_PAUSE)
    return answers

"""Answers requests for logs of this host, for edited code files and for unused images.

One thread that runs only while there are requests. It has a separate database connection, so that
it never delays the agent.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec

from agentd.containers.image_requests import FindImages, UnusedImages
from agentd.provisioning import codefiles
from flowctl import decoding
from flowctl.errors import FlowError
from flowctl.model.cluster.log_requests import Ask

if TYPE_CHECKING:
    from flowctl.services.agent_questions import Question
    from flowctl.services.control import Control
    from flowctl.services.networks.edited_files import Code

_log = logging.getLogger(__name__)
_PAUSE = 0.4
"""Seconds between checks for new log lines."""


class Responder(Protocol):
    """The answer to one request."""

    def tell(self, control: Control) -> None:
        """Send what is new."""


class LogServer:
    """Answers the present requests; thread-safe."""

    def __init__(
        self,
        opener: Callable[[], AbstractContextManager[Control]],
        agent: str,
        *,
        logs: Path,
        workers: Path,
        find_images: FindImages = lambda _age, _is_removal: [],
    ) -> None:
        """Take the folder of the logs and the folder of the workers' status files."""
        self._opener, self._agent, self._logs, self._workers = opener, agent, logs, workers
        self._find_images = find_images
        self._requests: dict[str, Ask] = {}
        self._lock = threading.Lock()
        self._is_busy = False

    def set_requests(self, requests: Sequence[Ask]) -> None:
        """Replace the requests to answer."""
        with self._lock:
            self._requests = {ask.id: ask for ask in requests}
            if not self._requests or self._is_busy:
                return
            self._is_busy = True
        threading.Thread(target=self._run, name="teller", daemon=True).start()

    def _run(self) -> None:
        try:
            with self._opener() as control:
                self._serve(control)
        except BaseException:
            with self._lock:
                self._is_busy = False  # the next question starts a new thread
            raise

    def _serve(self, control: Control) -> None:
        never = threading.Event()
        answers: dict[str, Responder] = {}
        while requests := self._live_requests(control):
            try:
                self._answer(control, requests, answers)
            except FlowError as error:
                _log.warning("cannot answer a log request: %s", error)
            never.wait(_PAUSE)

    def _live_requests(self, control: Control) -> dict[str, Ask]:
        """Return the requests that have not expired; if there are none, this thread ends."""
        now = control.clock.now()
        with self._lock:
            requests = {key: ask for key, ask in self._requests.items() if ask.expires_at > now}
            self._is_busy = bool(requests)
        return requests

    def _answer(
        self, control: Control, requests: dict[str, Ask], answers: dict[str, Responder]
    ) -> None:
        for gone in answers.keys() - requests.keys():
            del answers[gone]
        for key, ask in requests.items():
            if key not in answers:
                answers[key] = self._create_answer(ask)
            answers[key].tell(control)

    def _create_answer(self, ask: Ask) -> Responder:
        from flowctl.services import agent_questions
        from flowctl.services.logs import remote_logs

        question = decoding.decode(ask.body, agent_questions.Question)
        if question.code_of:
            return EditedCode(ask, question, self._agent, self._workers)
        if question.images_unused_for:
            age = question.images_unused_for
            place = remote_logs.place(self._logs)
            return UnusedImages(ask, age, self._find_images, agent=self._agent, place=place)
        return remote_logs.LogResponse(ask, self._agent, self._logs)


class EditedCode:
    """Reports once which code files were edited since the workers of this agent loaded them."""

    def __init__(self, ask: Ask, question: Question, agent: str, workers: Path) -> None:
        self._ask, self._network = ask, question.code_of
        self._agent, self._workers = agent, workers
        self._is_told = False

    def tell(self, control: Control) -> None:
        """Compare the present files with those that were loaded."""
        from flowctl.services.networks import edited_files

        if not self._is_told:
            answer = edited_files.AgentResponse(agent=self._agent, codes=list(self._compare()))
            self._is_told = True
            control.store.log_requests.tell(self._ask.id, [msgspec.json.encode(answer).decode()])

    def _compare(self) -> Iterator[Code]:
        from flowctl.services.networks.edited_files import Code

        for loaded in codefiles.read_loaded(self._workers):
            present = codefiles.read(loaded.source)
            if loaded.network == self._network and present is not None:
                changed = present.changed(loaded.code)
                yield Code(processor=loaded.processor, edited=changed, digest=present.digest)

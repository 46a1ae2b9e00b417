"""Answers requests for logs of this host, for edited code files, for `flowctl gc` and backups.

One thread that runs only while there are requests. It has a separate database connection, so that
it never delays the agent.
"""

import logging
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from agentd.host import watched_files, written_copies
from agentd.host.cleaning_requests import CleaningResponse, FindFolders, FindImages
from agentd.host.saving_requests import SavingResponse
from agentd.provisioning import codefiles
from flowctl.base import decoding
from flowctl.base.system.polling import poll
from flowctl.errors import FlowError
from flowctl.model.cluster.requests import CodeQuery, Request, RequestKind
lazy from flowctl.services import daemon_requests
lazy from flowctl.services.logs.remote_logs import LogResponse
lazy from flowctl.services.logs.remote_logs import place as place_of_logs
lazy from flowctl.services.networks.edited_files import AgentResponse, Code

if TYPE_CHECKING:
    from flowctl.services.control import Control

_log = logging.getLogger(__name__)
_PAUSE = 0.4
"""Seconds between checks for new log lines."""


class Responder(Protocol):
    """The answer to one request."""

    def respond(self, control: Control) -> None:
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
        find_folders: FindFolders = lambda _age, _is_removal: {},
    ) -> None:
        """Take the folder of the logs and the folder of the workers' status files."""
        self._opener = opener
        self._agent = agent
        self._logs = logs
        self._workers = workers
        self._find_images = find_images
        self._find_folders = find_folders
        self._requests: dict[str, Request] = {}
        self._lock = threading.Lock()
        self._is_busy = False

    def set_requests(self, requests: Sequence[Request]) -> None:
        """Replace the requests to answer."""
        with self._lock:
            self._requests = {request.id: request for request in requests}
            if not self._requests or self._is_busy:
                return
            self._is_busy = True
        threading.Thread(target=self._run, name="requests", daemon=True).start()

    def _run(self) -> None:
        try:
            with self._opener() as control:
                self._serve(control)
        except BaseException:
            with self._lock:
                self._is_busy = False  # the next request starts a new thread
            raise

    def _serve(self, control: Control) -> None:
        answers: dict[str, Responder] = {}
        for _ in poll(_PAUSE):
            if not (requests := self._live_requests(control)):
                return
            try:
                self._answer(control, requests, answers)
            except FlowError as error:
                _log.warning("cannot answer a log request: %s", error)

    def _live_requests(self, control: Control) -> dict[str, Request]:
        """Return the requests that have not expired; if there are none, this thread ends."""
        now = control.clock.now()
        with self._lock:
            requests = {
                key: request for key, request in self._requests.items() if request.expires_at > now
            }
            self._is_busy = bool(requests)
        return requests

    def _answer(
        self, control: Control, requests: dict[str, Request], answers: dict[str, Responder]
    ) -> None:
        for gone in answers.keys() - requests.keys():
            del answers[gone]
        for key, request in requests.items():
            if key not in answers:
                answers[key] = self._responder(request, control)
            answers[key].respond(control)

    def _responder(self, request: Request, control: Control) -> Responder:
        match request.kind:
            case RequestKind.EDITED_CODE:
                return EditedCode(request, self._agent, self._workers)
            case RequestKind.UNUSED_IMAGES | RequestKind.UNUSED_CACHES:
                is_cache = request.kind is RequestKind.UNUSED_CACHES
                place = place_of_logs(control.settings.paths.cache if is_cache else self._logs)
                return CleaningResponse(
                    request, self._find_images, self._find_folders, agent=self._agent, place=place
                )
            case RequestKind.SAVE_FOLDERS:
                return SavingResponse(request, self._agent)
            case _:
                return LogResponse(request, self._agent, self._logs)


class EditedCode:
    """Reports once which code files were edited since the workers of this agent loaded them."""

    def __init__(self, request: Request, agent: str, workers: Path) -> None:
        self._request_id = request.id
        query = decoding.decode(request.body, CodeQuery)
        self._network = query.code_of
        self._with_copies = query.with_copies
        self._agent = agent
        self._workers = workers
        self._is_sent = False

    def respond(self, control: Control) -> None:
        """Compare the present files with those that were loaded."""
        if not self._is_sent:
            cache = control.settings.paths.cache
            answer = AgentResponse(
                agent=self._agent,
                codes=list(self._compare()),
                copies=written_copies.find(cache, self._network) if self._with_copies else None,
            )
            self._is_sent = True
            daemon_requests.respond(control.store, self._request_id, answer)

    def _compare(self) -> Iterator[Code]:
        for loaded in codefiles.read_loaded(self._workers):
            present = watched_files.read(loaded.source) if loaded.network == self._network else None
            if present is not None:
                changed = present.changed_paths(loaded.code)
                yield Code(processor=loaded.processor, edited=changed, digest=present.digest)

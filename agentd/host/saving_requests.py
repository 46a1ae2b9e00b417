"""Answers a backup: copies the folders `FLOWCTL_FILES` of this host into the database."""

import threading
from typing import TYPE_CHECKING

from flowctl.base.daemons.hardening import keep_capabilities
from flowctl.errors import FlowError
from flowctl.model.cluster.requests import Request
lazy from flowctl.services import daemon_requests
lazy from flowctl.services.maintenance.saved_folders import SavingAnswer, save_all

if TYPE_CHECKING:
    from flowctl.services.control import Control

_SAVING = threading.Lock()
"""The thread of an interrupted backup may still run when the next one asks."""


class SavingResponse:
    """Reports the beginning and the end; a thread copies, so that other requests need not wait."""

    def __init__(self, request: Request, agent: str) -> None:
        self._request_id = request.id
        self._agent = agent
        self._thread: threading.Thread | None = None
        self._answer: SavingAnswer | None = None

    def respond(self, control: Control) -> None:
        """Start the thread, and report its outcome."""
        if self._thread is None:
            daemon_requests.respond(
                control.store, self._request_id, SavingAnswer(agent=self._agent)
            )
            self._thread = threading.Thread(
                target=self._run, args=(control,), name="saving", daemon=True
            )
            self._thread.start()
        elif self._answer is not None:
            daemon_requests.respond(control.store, self._request_id, self._answer)
            self._answer = None

    def _run(self, control: Control) -> None:
        keep_capabilities()  # the owner of a folder can point it at the files of others
        problems = ["unexpected error, see the log of agentd"]
        try:
            with _SAVING:
                problems = save_all(control, self._agent)
        except FlowError as error:
            problems = [error.message]
        finally:
            self._answer = SavingAnswer(agent=self._agent, is_done=True, problems=tuple(problems))

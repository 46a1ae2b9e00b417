"""Calls whose sender waits for the reply."""

from dataclasses import replace
from pathlib import Path

from flowctl.errors import PublishFailed, Unavailable
from flowctl.model.ids import CallId, new_id
from flowctl.services.calls import calls
from flowctl.services.calls.replies import Requester
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from tests.chaos import messages
from tests.chaos.runner import applied


def recipe(journal: Path, concurrency: int) -> str:
    """Return the three stages of messages, the first one with a single worker."""
    return messages.recipe(journal, concurrency).replace("  one:\n", "  one:\n    host: a1\n")


class Calls(messages.Batches):
    """Calls the first stage with one number at a time, and notes what was confirmed."""

    noun = "calls"

    def __init__(self, control: Control, rate: float) -> None:
        super().__init__(control, rate, batch=1)
        self._requester = Requester(control)
        self._socket = sockets.find(control, "chaos/one.step")

    def send(self, turn: int) -> None:
        """Send one call."""
        call_id, payloads = CallId(new_id()), [calls.json_payload(str(turn))]
        try:
            self._requester.send(self._socket, payloads, ids=[call_id], will_wait=True)
        except PublishFailed, Unavailable:
            self.sent.unknown[call_id] = turn
        else:
            self.sent.accepted[call_id] = turn


CALLS = replace(messages.MESSAGES, rate=300.0, deploy=applied(recipe), producer=Calls)

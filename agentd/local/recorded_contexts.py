"""Shows a recorded call that runs again, and the calls that it sends, the context of the record.

The records of the local run keep separate IDs, because several recorded calls share one local run.
Only the functions see the recorded IDs.
"""

from collections.abc import Mapping
from typing import Any

from agentd.worker.commit.requests import CallRequest
from flowctl.model.calls.messages import Message
from flowctl.model.local_run import LocalRunRequest, RecordedContext


class RecordedContexts:
    """The contexts of the calls of `--from`."""

    def __init__(self, run_request: LocalRunRequest | None = None) -> None:
        self._by_call: Mapping[str, RecordedContext] = run_request.recorded if run_request else {}
        self._by_run: dict[str, RecordedContext] = {}
        """For the later calls of a local run whose first calls all are of one recorded run."""

        begin = run_request.begin if run_request else ()
        runs = {context.run_id for context in self._by_call.values()}
        if len(runs) == 1 and len(begin) == len(self._by_call):
            self._by_run[begin[0].message.run_id] = self._by_call[begin[0].message.id]

    def in_head(self, head: dict[str, Any]) -> dict[str, Any]:
        """Return the head of a CALL frame, changed to show the recorded IDs."""
        for member, _size in head.get("batch", ()):
            self.in_head(member)

        context = head["context"]
        if recorded := self._by_call.get(head["id"]):
            context.update(call_id=recorded.call_id, run_id=recorded.run_id, parent=recorded.parent)
        elif recorded := self._by_run.get(context["run_id"]):
            sender = self._by_call.get(context["parent"])
            parent = sender.call_id if sender else context["parent"]
            context.update(run_id=recorded.run_id, parent=parent)
        return head

    def answer(self, request: CallRequest) -> bool:
        """Answer a request for what the record has; return False for any other request."""
        if request.kind == "tags" and (recorded := self._by_call.get(request.head)):
            request.answer({"answer": recorded.tags})
            return True

        if request.kind != "run_input" or request.running is None:
            return False

        for call in request.running.members or [request.running]:
            recorded = self._of(call.message)
            if recorded and recorded.run_id == request.head:
                is_known = recorded.run_input is not None
                request.answer(
                    {"answer": recorded.run_input} if is_known else {"error": recorded.no_run_input}
                )
                return True
        return False

    def _of(self, message: Message) -> RecordedContext | None:
        return self._by_call.get(message.id) or self._by_run.get(message.run_id)

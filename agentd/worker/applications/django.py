"""A project with `django.tasks`, as its worker sees it.

From the entries of a call, `get_result` reads the input of a task that has not run yet, and the
exception of each failed attempt.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, ClassVar

import msgspec

from agentd.worker.applications.interface import Application, RequestHandler
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.call.sent_calls import Sends
from flowctl.base import decoding
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.values import JSON
from flowctl.model.networks.flow import SocketSpec, Source
from flowctl.portable.django.messages import Attempt, attempt_id, exception_path
from flowctl.portable.tasks.application_names import own_call_id
from flowctl.portable.tasks.entries import Entry
from flowctl.services.calls import django_results
from flowctl.services.control import Control


def _read(control: Control, network: str, head: Any) -> object:
    return django_results.read(control, network, decoding.convert(head, str))


class DjangoApplication(Application):
    """Serves `get_result`."""

    requests: ClassVar[Mapping[str, RequestHandler]] = {"django": _read}

    def setup(
        self, source: Source, _sockets: Sequence[SocketSpec], _tasks: Collection[str]
    ) -> dict[str, Any]:
        """Return the module of the settings."""
        return {"django": source.django}

    def complete(self, _call: ActiveCall, finished: Finished, outcome: CallEnd | None) -> None:
        """Add the exception of a failed attempt."""
        if outcome and outcome.failure:
            finished.entries = _attempt_entries(finished.call, outcome.classes)

    def entries_of_sends(self, finished: Finished, sends: Sends) -> list[Entry]:
        """Return the inputs of the tasks that a call has enqueued."""
        network = finished.call.network
        ids = {own_call_id(network, send.task_id) for send in sends if send.is_of_django}
        messages = (sent.message for sent in finished.outgoing if sent.message.id in ids)
        return [django_results.input_entry(message) for message in messages]


def _attempt_entries(call: Call, classes: Sequence[str]) -> list[Entry]:
    """Return the failure of a task of Django, with the class of its exception."""
    failure = call.failure
    if failure is None:
        return []
    path = classes[0] if classes else exception_path(failure.type)
    traceback = failure.traceback
    if not classes:
        traceback += f"{failure.type}: {failure.message}\n"
    body = msgspec.json.encode(Attempt(call.worker, path, traceback)).decode()
    return [Entry(attempt_id(call.id, call.attempt), "", JSON, body)]

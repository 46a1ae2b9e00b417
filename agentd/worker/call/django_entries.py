"""The entries from which `get_result` of Django reads what the records of calls lack. Pure.

An *entry* is a row beside the record of a call, in the table that Celery's result backend uses too.
Django needs the input of a task that has not run yet, and the exception of each failed attempt.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from agentd.worker.call.sent_calls import Sends
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.values import JSON
from flowctl.portable.celery.entries import Entry
from flowctl.portable.celery.names import own_call_id
from flowctl.portable.django.messages import Attempt, attempt_id, exception_path
from flowctl.services.calls.django_results import input_entry


def input_entries(finished: Finished, sends: Sends) -> list[Entry]:
    """Return the inputs of the tasks of Django that a call has enqueued."""
    network = finished.call.network
    ids = {own_call_id(network, send.task_id) for send in sends if send.is_of_django}
    return [input_entry(sent.message) for sent in finished.outgoing if sent.message.id in ids]


def attempt_entries(call: Call, classes: Sequence[str]) -> list[Entry]:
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

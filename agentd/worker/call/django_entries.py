"""The entries from which `get_result` of Django reads what the records of calls lack. Pure."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from flowctl.model.calls.commits import Finished
from flowctl.model.calls.values import JSON
from flowctl.portable.celery.entries import Entry
from flowctl.portable.django.messages import Attempt, attempt_id, exception_path
from flowctl.services.calls.django_results import input_entry


def django_entries(finished: Finished, classes: Sequence[str] = ()) -> list[Entry]:
    """Return the inputs of the tasks that a call has enqueued, and its failure with the class of the exception."""
    sent = {call.id for call in finished.sent}
    entries = [input_entry(item.message) for item in finished.outgoing if item.message.id in sent]
    call = finished.call
    if failure := call.failure:
        path = classes[0] if classes else exception_path(failure.type)
        traceback = (
            failure.traceback
            if classes
            else f"{failure.traceback}{failure.type}: {failure.message}\n"
        )
        body = msgspec.json.encode(Attempt(call.worker, path, traceback)).decode()
        entries.append(Entry(attempt_id(call.id, call.attempt), "", JSON, body))
    return entries

"""The result backend `flowctl://` in the processes of an application.

It reads the database of flowctl's settings. `portable/celery/entries.py` describes the entries that
it stores beside the records of calls, and `portable/celery/states.py` interprets both.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any
from uuid import UUID

from flowctl.celery.cluster import CLUSTER
from flowctl.celery.outages import raise_outage
from flowctl.errors import Misconfigured, StateDenied, Unavailable
from flowctl.model.ids import is_id
from flowctl.portable.celery.entries import Entry, TaskRecord
from flowctl.portable.celery.other_brokers import overriding_url
from flowctl.portable.celery.states import RecordBackend
lazy from flowctl.services.calls import task_records


class Backend(RecordBackend):
    """The value of `result_backend`."""

    def __init__(self, app: Any, **options: Any) -> None:
        # Before the check of the send, which needs the client library of the other broker.
        if problem := overriding_url(app):
            raise Misconfigured(problem)
        super().__init__(app, **options)

    def read(self, ids: Sequence[str]) -> Iterable[TaskRecord]:
        """Return the outcomes and entries with these IDs, also of tasks of other applications."""
        control = CLUSTER.session.control
        home_network = CLUSTER.network(self.app)
        records = task_records.read(control, home_network, ids)
        for network in CLUSTER.applied_networks() - {home_network}:
            # An ID that the application has chosen may mean another task in another network.
            missing = set(filter(_is_random, ids)) - {record.id for record in records}
            if missing:
                with suppress(StateDenied):
                    records += task_records.read(control, network, sorted(missing))
        return records

    def write(self, entry: Entry) -> None:
        """Store an entry."""
        try:
            task_records.write(CLUSTER.session.control, CLUSTER.network(self.app), entry)
        except Unavailable as error:  # the send of a chord begins with this
            raise_outage(error)

    def exception_safe_to_retry(self, exc: Any) -> bool:
        """Return whether `result_backend_always_retry` applies to an error."""
        return isinstance(exc, Unavailable)


def _is_random(call_id: str) -> bool:
    return is_id(call_id) and UUID(call_id).version == 4

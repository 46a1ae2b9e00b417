"""The state that the result backend reads from the record of a task."""

from celery import Celery

from flowctl.celery.backend import Backend
from flowctl.portable.celery.entries import DETAILS, JSON, TaskRecord


def test_details_without_the_result_are_no_success() -> None:
    backend = Backend(Celery(set_as_current=False))
    details = '{"status": "SUCCESS", "result": null, "children": []}'
    record = TaskRecord("id", "", "", 0, "", "", DETAILS, JSON, details)
    assert backend._meta(record) is None
    finished = record._replace(status="finished", result_type=JSON, result="10")
    assert backend._meta(finished)["result"] == 10

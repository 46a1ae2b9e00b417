"""`accept_content` also applies to the tasks that Celery has sent as JSON."""

import pytest
from celery import Celery

from agentd.runtime.celery_tasks.task_requests import request_of
from agentd.runtime.values import Fault

CALL = {
    "id": "0" * 32,
    "task": "add_one",
    "context": {"socket": "celery.add_one", "run_id": "0" * 32, "call_id": "0" * 32},
}


def add(amount: int) -> int:
    return amount + 1


def arguments_of(entry: dict[str, object], accepted: list[str]) -> dict[str, int]:
    app = Celery("shop", set_as_current=False)
    app.conf.accept_content = accepted
    app.task(name="add_one", shared=False)(add)
    value = {"amount": 1, "$celery": {"task": "add_one", **entry}}
    return request_of(value, CALL, b"", app, "host").kwargs


def test_json_of_celery_needs_accept_content_but_that_of_flowctl_does_not() -> None:
    of_celery = {"id": "a", "delivery": {"routing_key": "celery"}}
    assert arguments_of(of_celery, ["json"]) == arguments_of({}, ["pickle"]) == {"amount": 1}
    with pytest.raises(Fault, match="does not allow JSON"):
        arguments_of(of_celery, ["pickle"])

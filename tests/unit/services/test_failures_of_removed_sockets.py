"""Failures of a removed socket can be deleted, and do not prevent the retry of others."""

import pytest

from flowctl.errors import NotFound
from flowctl.model.calls.messages import Failure
from flowctl.model.ids import RunId
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.repairs import failed_calls, removed_failures, retry_checks, retrying
from tests.support import stores
from tests.support.stores import apply, finished_commit, ids, outgoing, shop


def test_only_calls_of_removed_sockets_are_left_out(control: Control) -> None:
    apply(control.store, shop())
    dead = "shop.store.save.dead"
    queues.ensure(control, [dead])
    stores.enqueue(control, [outgoing("gone", dead)])
    failure = Failure(type="KeyError", message="pot")
    for name, socket in (("gone", "store.save"), ("kept", "parse.rows")):
        values = {"run_id": RunId(name), "status": CallStatus.FAILED, "failure": failure}
        control.store.traffic.recorder.commit(
            [finished_commit(name, result=None, socket=socket, **values)]
        )
    apply(control.store, shop(processors=shop().processors[:1], plugs=()))

    found = failed_calls.failures(control, failed_calls.Choice())
    with pytest.raises(NotFound):
        retrying.retry(control, found)
    kept, gone = retry_checks.by_removed_socket(control, found)
    assert (ids(kept), ids(gone)) == (["kept"], ["gone"])
    assert removed_failures.remove(control, gone) == 1
    assert queues.peek(control, dead) == []
    assert ids(failed_calls.failures(control, failed_calls.Choice())) == ["kept"]


def test_the_failures_of_a_deleted_network_are_not_those_of_the_next(control: Control) -> None:
    failure = Failure(type="KeyError", message="pot")
    for name in ("former", "own"):
        apply(control.store, shop())
        values = {"run_id": RunId(name), "status": CallStatus.FAILED, "failure": failure}
        commit = finished_commit(name, result=None, finished_at=control.clock.now(), **values)
        control.store.traffic.recorder.commit([commit])
        if name == "former":
            control.store.flows.delete_network("shop")

    found = failed_calls.failures(control, failed_calls.Choice())
    kept, gone = retry_checks.by_removed_socket(control, found)
    assert (ids(kept), ids(gone)) == (["own"], ["former"])

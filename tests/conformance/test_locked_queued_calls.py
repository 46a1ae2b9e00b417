"""A lock protects a queued call, also if the search of its queue is cut; on both brokers."""

from dataclasses import replace

import pytest
from msgspec import structs

from flowctl.errors import Refused
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.calls import cancellations
from flowctl.services.cluster import locks
from flowctl.services.queues import queues
from tests.conformance.test_orphans import Open, connect, shop, waiting
from tests.support.stores import apply, outgoing, processor

__all__ = ["connect", "shop", "waiting"]


def test_a_lock_holds_for_a_call_behind_the_searched_messages(
    connect: Open, shop: str, waiting: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.broker.rabbit.search.MAX_SEARCHED", 2)
    monkeypatch.setattr("flowctl.services.calls.cancellations.MAX_SEARCHED", 2)
    monkeypatch.setattr("flowctl.services.calls.queued._SEARCHES", (0.0,))
    with connect() as control:
        user = control.for_user("cli")
        auditor = replace(user, author=structs.replace(user.author, who="auditor"))
        apply(control.store, NetworkSpec(name=f"{shop}x", processors=(processor("p", "a"),)))
        queues.declare(control, queues.specs_of(control.store.flows.sockets(), []))
        ids = [new_id() for _ in range(4)]
        control.broker.publish([outgoing(id_, waiting, run_id=id_) for id_ in ids])
        locks.lock(auditor, "network", f"{shop}x")
        cancellations.request(user, ids[-2])  # no queue of that network is long
        locks.lock(auditor, "network", shop)
        for request in (cancellations.request, cancellations.request_run):
            with pytest.raises(Refused, match="locked by auditor"):
                request(user, ids[-1])

"""A store that is limited to networks finds nothing of others, on both databases."""

from datetime import timedelta

import pytest

from flowctl.errors import NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import Desired
from flowctl.state.store import Store
from tests.support.approvals import SOCKET, request
from tests.support.stores import NOON, apply, finished_commit, ids, names, shop


@pytest.fixture
def both(store: Store) -> Store:
    """Two networks that are the same but for their names, each with a recorded call."""
    for network in ("shop", "mail"):
        apply(store, shop(name=network))
        store.traffic.recorder.commit(
            [finished_commit(f"{network}-call", network=network, run_id="run")]
        )
    return store


def test_reading_finds_only_these_networks(both: Store) -> None:
    limited = both.limit_to(["shop"])
    assert list(names(both.flows.networks())) == ["mail", "shop"]
    assert list(names(limited.flows.networks())) == ["shop"]
    for listed in (limited.flows.processors(), limited.flows.sockets(), limited.flows.plugs()):
        assert {item.network for item in listed} == {"shop"}
    # The name is unique for this reader.
    assert limited.flows.processor("parse").network == "shop"
    assert {event.network for event in limited.events.list()} == {"shop"}
    assert {event.network for _, event in limited.events.stream(limited.events.mark(NOON))} <= {
        "shop"
    }
    with pytest.raises(NotFound):
        limited.flows.spec("mail")


def test_calls_and_results_of_other_networks_are_not_found(both: Store) -> None:
    limited = both.limit_to(["shop"])
    found, total = limited.traffic.calls.page(CallFilter(since=NOON - timedelta(days=1)))
    assert (ids(found), total) == (["shop-call"], 1)
    assert ids(limited.traffic.calls.run("run")) == ["shop-call"]
    assert len(limited.traffic.calls.run("run")) == 1
    assert [call.id for call, _ in limited.traffic.calls.outcomes(["shop-call", "mail-call"])] == [
        "shop-call"
    ]
    assert limited.traffic.calls.result("shop-call").body == b"1"
    for read in (limited.traffic.calls.get, limited.traffic.calls.result):
        with pytest.raises(NotFound):
            read("mail-call")


def test_several_networks_are_found_together_and_can_be_changed(both: Store) -> None:
    apply(both, shop(name="secret"))
    limited = both.limit_to(["mail", "shop"])
    assert list(names(limited.flows.networks())) == ["mail", "shop"]
    limited.flows.request("shop", "parse", Desired.STOPPED)
    assert both.flows.processor("parse", "shop").requested_status is Desired.STOPPED
    assert both.flows.processor("parse", "secret").requested_status is Desired.RUNNING
    with pytest.raises(NotFound):
        limited.flows.request("secret", "parse", Desired.STOPPED)


def test_one_store_serves_all_readers_of_the_same_networks(both: Store) -> None:
    assert both.limit_to(["shop", "mail"]) is both.limit_to(["mail", "shop"])
    assert both.limit_to(["shop"]) is not both.limit_to(["mail"])


def test_lookups_find_no_held_call_of_another_network(both: Store) -> None:
    both.traffic.approvals.arrive([request("held")])
    assert both.limit_to(["shop"]).traffic.waits.queue_of("held") == SOCKET
    assert both.limit_to(["mail"]).traffic.waits.queue_of("held") == ""

"""The scheduler updates copies of networks that a change left out."""

import pytest
from msgspec import structs

from flowctl.errors import StateDenied, StateUnavailable
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.states import Desired
from flowctl.recipe.load.nodes import no_source
from flowctl.services.control import Control
from flowctl.state.networks import embedded_networks
from schedulerd.fleet.copies import CopyUpdater
from tests.support.stores import apply, processor, shop

BILLING = NetworkSpec(name="billing", processors=(processor("till", "charge"),))
PAY = ProcessorSpec(name="pay", source=no_source("pay"), network="billing", concurrency=0)


def test_a_change_of_a_user_who_cannot_see_the_copies(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = control.store
    apply(store, BILLING)
    apply(store, NetworkSpec(name="shop", processors=(PAY,)))
    updater = CopyUpdater(control)
    with monkeypatch.context() as limited:
        limited.setattr(embedded_networks, "update_copies", lambda *_: None)
        slow = processor("till", "charge", timeout=9.0)
        apply(store, structs.replace(BILLING, processors=(slow,)))

    def timeout() -> float:
        return store.flows.processor("pay-till", "shop").spec.timeout

    assert timeout() == 0
    updater.run(store.fleet.snapshot())
    assert timeout() == 9
    revision = store.revision()
    updater.run(store.fleet.snapshot())
    assert store.revision() == revision


def test_only_changes_of_these_networks_compare_the_copies(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    flows, compared = control.store.flows, []
    apply(control.store, BILLING)
    apply(control.store, shop(name="other"))
    for name in ("bazaar", "shop"):
        apply(control.store, NetworkSpec(name=name, processors=(PAY,)))
    monkeypatch.setattr(type(flows), "renew_copies", lambda _, network: compared.append(network))
    updater = CopyUpdater(control)

    def compares() -> list[str]:
        compared.clear()
        updater.run(control.store.fleet.snapshot())
        return list(compared)

    assert compares() == ["bazaar", "shop"]
    control.store.traffic.cancels.cancel_run("some")
    flows.request("other", "parse", Desired.STOPPED)
    assert compares() == []
    flows.request("shop", "pay", Desired.STOPPED)
    assert compares() == ["shop"]
    till = flows.processor("till", "billing")
    flows.replace_spec(till, structs.replace(till.spec, concurrency=2))
    assert compares() == ["bazaar", "shop"]


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (StateUnavailable("the server restarts"), ["bazaar", "bazaar", "shop"]),
        (ValueError("unexpected"), ["bazaar", "shop"]),
    ],
    ids=["lost connection", "fault"],
)
def test_error_does_not_stop_the_planner_permanently(
    control: Control, monkeypatch: pytest.MonkeyPatch, error: Exception, expected: list[str]
) -> None:
    apply(control.store, BILLING)
    for name in ("bazaar", "shop"):
        apply(control.store, NetworkSpec(name=name, processors=(PAY,)))
    updater, fleet, compared = CopyUpdater(control), control.store.fleet.snapshot(), []

    def renew(_: object, network: str) -> None:
        compared.append(network)
        if len(compared) == 1:
            raise error

    monkeypatch.setattr(type(control.store.flows), "renew_copies", renew)
    with pytest.raises(type(error)):
        updater.run(fleet)
    for _ in range(2):
        updater.run(fleet)
    assert compared == expected


def test_the_log_names_the_remedy(
    control: Control, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    apply(control.store, BILLING)
    apply(control.store, NetworkSpec(name="shop", processors=(PAY,)))

    def refuse(*_: object) -> None:
        raise StateDenied('scheduler lacks the right "develop"')

    monkeypatch.setattr(type(control.store.flows), "renew_copies", refuse)
    CopyUpdater(control).run(control.store.fleet.snapshot())
    (line,) = caplog.messages
    assert "network shop" in line
    assert "flowctl doctor" in line

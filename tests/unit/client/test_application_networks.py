"""The network to which an application sends if it runs in several."""

import math
from types import SimpleNamespace

import pytest

from flowctl.base.clock import SystemClock
from flowctl.base.config.cluster_use import PARENT_NETWORK
from flowctl.celery.cluster import Cluster
from flowctl.client.applications import _Applied
from flowctl.errors import InvalidInput, NotFound

NETWORKS = {
    "shop": ("shop", ["mail", "erase"]),
    "staging": ("shop", ["mail", "erase", "refund"]),
    "reports": ("reports", ["render", "erase"]),
    "shop--pr-1": ("shop", ["mail", "erase", "refund", "render"]),
    "trial": ("reports", ["render", "erase"]),
}


def network_for(
    monkeypatch, task, parent="", *, sender="shop", selected="", environment="", option=""
):
    settings = SimpleNamespace(network=selected, environment_name=environment)
    monkeypatch.setattr(Cluster, "session", SimpleNamespace(settings=settings))
    monkeypatch.setenv(PARENT_NETWORK, parent)
    options = {"network": option} if option else {}
    app = SimpleNamespace(main=sender, conf=SimpleNamespace(broker_transport_options=options))
    networks = {network: sockets(*applied) for network, applied in NETWORKS.items()}
    return Cluster()._choose(networks, app, task)


def sockets(application, tasks):
    found = {name: SimpleNamespace(spec=SimpleNamespace(task=name), task=None) for name in tasks}
    reported = application and SimpleNamespace(module=f"celery:{application}")
    others = SimpleNamespace(spec=SimpleNamespace(task="other-tasks"), task=reported)
    return found | {"other-tasks": others}


@pytest.mark.parametrize(
    ("parent", "chosen"), [("", "shop"), ("staging", "staging"), ("functions", "shop")]
)
def test_a_program_of_a_task_stays_in_its_network(monkeypatch, parent, chosen):
    assert network_for(monkeypatch, "mail", parent) == chosen


@pytest.mark.parametrize("parent", ["", "shop--pr-1"])
@pytest.mark.parametrize("option", ["", "shop"])
def test_a_sender_in_an_environment_reaches_the_copy(monkeypatch, parent, option):
    chosen = network_for(monkeypatch, "mail", parent, environment="pr-1", option=option)
    assert chosen == "shop--pr-1"


def test_a_sender_in_an_environment_never_falls_back_to_production(monkeypatch):
    with pytest.raises(NotFound, match="reports--pr-1"):
        network_for(monkeypatch, "render", environment="pr-1", option="reports")
    with pytest.raises(NotFound, match="in environment pr-2"):
        network_for(monkeypatch, "mail", environment="pr-2")


def test_a_sender_of_production_finds_an_application_with_two_hyphens(monkeypatch):
    settings = SimpleNamespace(network="", environment_name="")
    monkeypatch.setattr(Cluster, "session", SimpleNamespace(settings=settings))
    cluster = Cluster()
    cluster._production = {"shop--eu"}

    networks = dict.fromkeys(["shop--eu", "shop--pr-1"], sockets("shop", ["mail"]))
    app = SimpleNamespace(main="shop", conf=SimpleNamespace(broker_transport_options={}))
    assert cluster._choose(networks, app, "mail") == "shop--eu"


def test_only_the_variable_selects_another_network_for_a_task(monkeypatch):
    assert network_for(monkeypatch, "mail", "staging", selected="shop") == "staging"
    assert network_for(monkeypatch, "mail", selected="staging") == "staging"
    monkeypatch.setenv("FLOWCTL_NETWORK", "shop")
    assert network_for(monkeypatch, "mail", "staging", selected="shop") == "shop"


def test_a_task_sends_through_another_application_to_its_network(monkeypatch):
    assert network_for(monkeypatch, "erase", "reports") == "shop"


def test_a_mere_client_in_a_task_stays_in_its_network(monkeypatch):
    assert network_for(monkeypatch, "mail", "staging", sender="client") == "staging"
    assert (
        network_for(monkeypatch, "mail", "staging", sender="client", selected="shop") == "staging"
    )


def test_a_task_waits_until_its_network_has_named_its_application(monkeypatch):
    reported = {network: sockets(*applied) for network, applied in NETWORKS.items()}
    unreported = reported | {"reports": {"erase": reported["reports"]["erase"]}}
    reads = [unreported, unreported, reported]
    control = SimpleNamespace(clock=SystemClock(), author=None)
    session = SimpleNamespace(
        settings=SimpleNamespace(network="", environment_name=""), control=control
    )
    monkeypatch.setattr(Cluster, "session", session)
    monkeypatch.setattr(Cluster, "_read", lambda *_: _Applied(math.inf, 1, reads.pop(0)))
    monkeypatch.setenv(PARENT_NETWORK, "reports")
    app = SimpleNamespace(main="shop", conf=SimpleNamespace(broker_transport_options={}))
    assert Cluster().network(app, "erase") == "shop"


@pytest.mark.parametrize("tasks", [["erase"], ["erase", "render"]])
def test_a_network_that_has_not_reported_may_run_the_application_of_the_sender(monkeypatch, tasks):
    monkeypatch.setitem(NETWORKS, "orders-live", (None, tasks))
    with pytest.raises(InvalidInput, match="several networks"):
        network_for(monkeypatch, "erase", "reports", sender="orders")


def test_an_unrelated_network_that_has_not_reported_changes_nothing(monkeypatch):
    monkeypatch.setitem(NETWORKS, "new", (None, ["other"]))
    for task in ("mail", "refund"):
        assert network_for(monkeypatch, task, "shop", sender="client") == "shop"


def test_a_task_of_a_copy_must_name_the_network_of_another_application(monkeypatch):
    with pytest.raises(InvalidInput, match="several networks"):
        network_for(monkeypatch, "mail", "trial")


def test_only_the_task_of_another_application_leaves_the_own_network(monkeypatch):
    monkeypatch.delitem(NETWORKS, "trial")
    assert network_for(monkeypatch, "refund") == "shop"
    assert network_for(monkeypatch, "render") == "reports"

"""The network to which an application sends if it runs in several."""

from types import SimpleNamespace

import pytest

from flowctl.celery.cluster import Cluster
from flowctl.config.cluster_use import PARENT_NETWORK
from flowctl.errors import InvalidInput
from flowctl.portable.celery.names import PARENT_APPLICATION

TASKS = {"shop": ["mail"], "staging": ["mail", "refund"], "reports": ["render"]}


def network_for(monkeypatch, task, parent=""):
    monkeypatch.setattr(Cluster, "session", SimpleNamespace(settings=SimpleNamespace(network="")))
    monkeypatch.setenv(PARENT_NETWORK, parent)
    app = SimpleNamespace(main="shop", conf=SimpleNamespace(broker_transport_options={}))
    networks = {
        network: {name: SimpleNamespace(spec=SimpleNamespace(task=name)) for name in names}
        for network, names in TASKS.items()
    }
    return Cluster()._choose(networks, app, task)


@pytest.mark.parametrize(("parent", "chosen"), [("", "shop"), ("staging", "staging")])
def test_a_program_of_a_task_stays_in_its_network(monkeypatch, parent, chosen):
    assert network_for(monkeypatch, "mail", parent) == chosen


@pytest.mark.parametrize(
    ("application", "parent", "chosen"),
    [("shop", "staging", "staging"), ("reports", "reports", "shop")],
)
def test_a_task_keeps_only_its_own_application_in_its_network(
    monkeypatch, application, parent, chosen
):
    monkeypatch.setenv(PARENT_APPLICATION, application)
    assert network_for(monkeypatch, "mail", parent) == chosen


def test_a_task_of_a_copy_must_name_the_network_of_another_application(monkeypatch):
    monkeypatch.setenv(PARENT_APPLICATION, "reports")
    with pytest.raises(InvalidInput, match="several networks"):
        network_for(monkeypatch, "mail", "staging-reports")


def test_only_the_task_of_another_application_leaves_the_own_network(monkeypatch):
    assert network_for(monkeypatch, "refund") == "shop"
    assert network_for(monkeypatch, "render") == "reports"

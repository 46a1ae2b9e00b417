"""The network to which an application sends if it runs in several."""

from types import SimpleNamespace

import pytest

from flowctl.celery.cluster import Cluster
from flowctl.config.cluster_use import PARENT_NETWORK

WITH_REFUND = {"celery.refund": SimpleNamespace(spec=SimpleNamespace(task="refund"))}


def network_for(monkeypatch, task, *, own_tasks, parent=""):
    monkeypatch.setattr(Cluster, "session", SimpleNamespace(settings=SimpleNamespace(network="")))
    monkeypatch.setenv(PARENT_NETWORK, parent)
    conf = SimpleNamespace(broker_transport_options={})
    app = SimpleNamespace(main="shop", conf=conf, tasks=own_tasks)
    return Cluster()._choose({"shop": {}, "staging": WITH_REFUND}, app, task)


@pytest.mark.parametrize(("parent", "chosen"), [("", "shop"), ("staging", "staging")])
def test_a_program_of_a_task_stays_in_its_network(monkeypatch, parent, chosen):
    assert network_for(monkeypatch, "mail", own_tasks=["mail"], parent=parent) == chosen


def test_only_the_task_of_another_application_leaves_the_own_network(monkeypatch):
    assert network_for(monkeypatch, "refund", own_tasks=["refund"]) == "shop"
    assert network_for(monkeypatch, "refund", own_tasks=[]) == "staging"

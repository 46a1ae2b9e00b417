"""The network to which an application sends if it runs in several."""

from types import SimpleNamespace

import pytest

from flowctl.celery.cluster import Cluster
from flowctl.config.cluster_use import PARENT_NETWORK


@pytest.mark.parametrize(("parent", "chosen"), [("", "shop"), ("staging", "staging")])
def test_a_program_of_a_task_stays_in_its_network(monkeypatch, parent, chosen):
    monkeypatch.setattr(Cluster, "session", SimpleNamespace(settings=SimpleNamespace(network="")))
    monkeypatch.setenv(PARENT_NETWORK, parent)
    app = SimpleNamespace(main="shop", conf=SimpleNamespace(broker_transport_options={}))
    assert Cluster()._choose({"shop": {}, "staging": {}}, app, "shop.mail") == chosen

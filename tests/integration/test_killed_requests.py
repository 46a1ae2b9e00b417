"""A scheduler is killed while it carries out requests of accounts; the next leader answers them."""

from pathlib import Path

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.errors import Refused
from flowctl.services.requested_queues import RequestedQueues
from tests.servers.rabbitmq import RabbitServer
from tests.support.accounts import AccountCluster
from tests.support.cluster import Cluster
from tests.support.cluster_fixtures import start_cluster
from tests.support.inbox import publish

SOURCE, TARGET = "killed.a.b", "killed.c.d"


@pytest.fixture
def marker(tmp_path: Path) -> Path:
    """The file that the killed scheduler leaves: without it, the next request kills another one."""
    return tmp_path / "killed"


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest,
    shared_rabbit: RabbitServer,
    postgres_migrated_url: str,
    tmp_path: Path,
    marker: Path,
) -> Cluster:
    return start_cluster(
        request,
        home=tmp_path / "home",
        kind=AccountCluster,
        state=postgres_migrated_url,
        broker=shared_rabbit.url,
        agents=0,
        env={
            "FLOWCTL_FAILPOINT": f"scheduler.answering:kill:1:{marker}",
            "FLOWCTL_LEASE_TTL": "4",
            "FLOWCTL_LEASE_RENEW": "1",
        },
    )


def test_a_killed_scheduler_leaves_no_request_without_an_answer(
    cluster: Cluster, marker: Path
) -> None:
    scheduler = cluster.daemons["s1"]
    with cluster.control() as control:
        account = RequestedQueues(control.broker, control.store, control.clock)
        control.broker.declare([QueueSpec(name=name) for name in (SOURCE, TARGET)])
        bodies = publish(control.broker, SOURCE, 3)
        with pytest.raises(Refused, match=f"may have been moved to {TARGET}"):
            account.move(SOURCE, TARGET, limit=1)
        assert marker.exists()
        marker.unlink()
        with pytest.raises(Refused, match=f"messages of {SOURCE} may have been deleted"):
            account.purge(SOURCE)
        assert marker.exists()
        marker.unlink()
        # The first request was carried out once, and the next leader repeats this one.
        assert [message.body.decode() for message in account.peek(TARGET)] == bodies[:1]
        assert marker.exists()
        assert scheduler.starts == 4
        assert control.broker.depth([SOURCE])[SOURCE].ready == 0
        assert not control.store.dump()["daemon_request"]
        control.broker.delete_all([SOURCE, TARGET])

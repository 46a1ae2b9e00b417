"""What waits in a queue stays visible when its socket, plug or network is gone."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.features.monitoring.services import status
from flowctl.model.cluster.retention import Age
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.control import Control, open_control
from flowctl.services.networks import networks
from flowctl.services.queues import left_queues, queues
from flowctl.services.records import retention
from tests.support.stores import apply, migrate, outgoing, processor

Open = Callable[[], AbstractContextManager[Control]]


@pytest.fixture
def shop(name: Callable[[str], str]) -> str:
    return f"s{name('x').partition('.')[0]}"


@pytest.fixture
def connect(tmp_path: Path, broker_url: str) -> Open:
    """Opens a control as another process would: it knows only what is on record."""
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": broker_url})
    settings.paths.make()

    @contextmanager
    def open_home() -> Iterator[Control]:
        with open_control(settings) as control:
            yield control

    return open_home


@pytest.fixture
def waiting(connect: Open, shop: str) -> str:
    """A queue with one message."""
    with connect() as control:
        migrate(control.store)
        apply(control.store, NetworkSpec(name=shop, processors=(processor("p", "a", "b"),)))
        queues.declare(control, queues.specs_of(control.store.flows.sockets(), []))
        control.broker.publish([outgoing("1", f"{shop}.p.a")])
    return f"{shop}.p.a"


def orphan_depths(control: Control) -> dict[str, int | None]:
    return {
        row.name: row.ready
        for row in queues.list_with_orphans(control)
        if row.role == left_queues.LEFT
    }


def expire_events(control: Control) -> None:
    retention.collect(control, [Age(kind="events", seconds=0)])
    assert not control.store.events.list(kind="socket")


def test_the_queue_of_a_removed_socket_is_listed_when_the_removal_is_forgotten(
    connect: Open, shop: str, waiting: str
) -> None:
    with connect() as control:
        apply(control.store, NetworkSpec(name=shop, processors=(processor("p", "b"),)))
        assert orphan_depths(control) == {waiting: 1}
    for _ in range(2):
        with connect() as control:
            expire_events(control)
    with connect() as control:
        assert orphan_depths(control) == {waiting: 1}
        assert any(waiting in problem for problem in status.read(control).problems)
        name = queues.find(control, waiting)
        assert [message.id for message in queues.peek(control, name)] == ["1"]
        assert queues.move(control, name, f"{shop}.p.b", ["1"]) == 1
        assert orphan_depths(control) == {}


def test_a_recent_removal_is_not_recorded_again(connect: Open, shop: str, waiting: str) -> None:
    with connect() as control:
        apply(control.store, NetworkSpec(name=shop, processors=(processor("p", "b"),)))
        retention.collect(control, [Age(kind="events", seconds=3600)])
        assert not control.store.events.list(kind="queue", action=left_queues.LEFT)
        assert orphan_depths(control) == {waiting: 1}


def test_the_queues_of_a_network_that_was_deleted_by_force_are_listed(
    connect: Open, shop: str, waiting: str
) -> None:
    with connect() as control:
        networks.delete(control, shop, force=True)
    with connect() as control:
        expire_events(control)
    with connect() as control:
        assert orphan_depths(control) == {waiting: 1}
        assert queues.purge(control, waiting, for_good=True) == 1
        assert orphan_depths(control) == {}

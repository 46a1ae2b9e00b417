"""Accounts that may not read queues find calls as soon as they are recorded."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest

from flowctl.broker.base import Broker, Depth, QueueSpec
from flowctl.config.settings import load
from flowctl.errors import NotFound
from flowctl.model.cluster.access import Role
from flowctl.model.ids import new_id
from flowctl.services.calls import queued
from flowctl.services.control import Control, LazyBroker, open_control
from flowctl.services.requested_queues import RequestedQueues
from flowctl.tui.commands.rights import denied_actions
from tests import stores
from tests.accounts import Team
from tests.servers.postgres import PostgresServer

QUEUE = "shop.parse.rows"


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    made.add("queued_viewer", Role.VIEWER)
    made.add("queued_blind", Role.OPERATOR, hides_payloads=True)
    yield made
    made.close()


class Recording(RequestedQueues):
    """A worker records the calls `ids` while queues are counted, before their search."""

    owner: Team
    ids: tuple[str, ...]

    def depth(self, queues: Iterable[str]) -> dict[str, Depth]:
        """Record, then count."""
        self.owner.owner.traffic.recorder.commit([stores.finished_commit(id_) for id_ in self.ids])
        return self._broker.depth(queues)


@contextmanager
def control_of(team: Team, name: str, folder: Path, *ids: str) -> Iterator[Control]:
    """Open a control as this account, whose broker requests messages from the scheduler."""
    settings = load({"FLOWCTL_HOME": str(folder), "FLOWCTL_STATE": team.url(name)})
    settings.paths.make()
    with open_control(settings) as control:
        control.broker.declare([QueueSpec(name=QUEUE)])
        control.broker.publish([stores.outgoing(new_id(), QUEUE)])
        broker = Recording(control.broker, control.store, control.clock)
        broker.owner, broker.ids = team, ids
        # The embedded broker would know that a worker has received the message.
        settings = replace(settings, broker="amqp://other")
        yield replace(
            control, settings=settings, lazy_broker=LazyBroker(lambda: cast("Broker", broker))
        )


@pytest.mark.parametrize("name", ["queued_viewer", "queued_blind"])
def test_a_call_is_found_when_it_is_recorded(team: Team, tmp_path: Path, name: str) -> None:
    sent = new_id()
    with control_of(team, name, tmp_path, sent) as control:
        assert queued.find(control, sent).call.socket == "parse.rows"


@pytest.mark.quick
def test_the_cockpit_offers_no_retry_with_hidden_payloads(team: Team, tmp_path: Path) -> None:
    with control_of(team, "queued_blind", tmp_path) as control:
        denied = denied_actions(control)
    assert {"processor.retry", "call.retry", "charts.pin"} <= denied
    assert "socket.send" not in denied


@pytest.mark.quick
def test_without_a_record_the_error_names_the_reason(team: Team, tmp_path: Path) -> None:
    account = control_of(team, "queued_viewer", tmp_path)
    with account as control, pytest.raises(NotFound) as error:
        queued.find(control, new_id())
    assert "may still be queued" in str(error.value.remedy)

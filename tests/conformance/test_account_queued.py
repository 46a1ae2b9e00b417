"""Accounts that may not read queues find calls as soon as they are recorded."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import Broker, Depth, QueueSpec
from flowctl.errors import NotFound
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.run_folding import Unfolding
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Role
from flowctl.model.ids import new_id
from flowctl.output.presenters import kinds
from flowctl.services.calls import queued
from flowctl.services.control import Control, LazyBroker, open_control
from flowctl.services.requested_queues import RequestedQueues
from flowctl.services.runs import activity
from flowctl.services.runs.traced_runs import RunReader
from flowctl.tui.commands.rights import denied_actions
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

QUEUE = "shop.parse.rows"


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    made.add("queued_viewer", Role.VIEWER)
    made.add("queued_blind", Role.OPERATOR, hides_payloads=True)
    made.add("queued_limited", Role.VIEWER, networks=("shop",))
    made.add("queued_foreign", Role.VIEWER, networks=("other",))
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


def test_the_cockpit_offers_no_retry_with_hidden_payloads(team: Team, tmp_path: Path) -> None:
    with control_of(team, "queued_blind", tmp_path) as control:
        denied = denied_actions(control)
    assert {"processor.retry", "call.retry", "charts.pin"} <= denied
    assert "socket.send" not in denied


@pytest.mark.parametrize(("name", "given"), [("queued_viewer", b"[7]"), ("queued_blind", None)])
def test_the_panels_of_a_failed_call_respect_hidden_payloads(
    team: Team, tmp_path: Path, name: str, given: bytes | None
) -> None:
    made = stores.finished_commit(new_id())
    made.given = keep(Value(b"[7]"))
    team.owner.traffic.recorder.commit([made])

    with control_of(team, name, tmp_path) as control:
        failed = activity.failed_call(control, made.call)
        assert control.store.journal.release_marks("shop", control.clock.now()) == ()

    assert (failed.given and failed.given.body) == given


def test_without_a_record_the_error_names_the_reason(team: Team, tmp_path: Path) -> None:
    account = control_of(team, "queued_viewer", tmp_path)
    with account as control, pytest.raises(NotFound) as error:
        queued.find(control, new_id())
    assert "may still be queued" in str(error.value.remedy)


@pytest.mark.parametrize("name", ["queued_viewer", "queued_blind", "queued_limited"])
@pytest.mark.parametrize("is_embedded", [True, False])
def test_a_listed_run_opens_without_its_payload(
    team: Team, tmp_path: Path, name: str, is_embedded: bool
) -> None:
    def connect(account: str):
        settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(account)})
        settings.paths.make()
        return open_control(settings) if is_embedded else control_of(team, account, tmp_path)

    with control_of(team, OWNER, tmp_path) as owner:
        sent = new_id()
        message = stores.message(sent, run_id=sent, body=b'"confidential"')
        owner.broker.publish([Outgoing(queue=QUEUE, message=message)])
    if not is_embedded:
        team.owner.tags.add([(sent, "to", "", "7", "shop", "parse.rows", sent)], stores.NOON)
    with connect(name) as control:
        traced = RunReader(sent).read(control, Unfolding())
        sheet = kinds.sheet(control, "run", sent)
    assert (sheet.name, traced.state.status) == (sent, RunStatus.QUEUED)
    assert (traced.details.call.socket, traced.details.given) == ("parse.rows", None)
    assert traced.waits[sent].startswith(f"in {QUEUE}")
    assert "confidential" not in repr((traced, sheet))
    with team.store("queued_foreign") as store:
        assert store.traffic.run_search.tagged_send(sent) is None
    if is_embedded:
        with connect("queued_foreign") as control, pytest.raises(NotFound):
            queued.run(control, sent)

"""With their own accounts, a worker, the scheduler and an operator keep the records of periods."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.errors import StateDenied
from flowctl.model.calls.messages import Failure, Message
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Role
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.schedule import PeriodSize, Schedule
from flowctl.model.states import CallStatus
from flowctl.planning.periods import parse_period
from flowctl.services.calls import backfills, due_labels, period_sends
from flowctl.services.control import Control, LazyBroker
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.runs import tagged_deletions
from schedulerd.schedules.cron import Cron
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

QUEUE = "shop.parse.rows"
DAILY = Schedule(period=PeriodSize.DAY, paused=True)
KEY = parse_period(DAILY, "2025-01-17").key


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    rows = SocketSpec(name="rows", task="rows", schedule=DAILY)
    parse = replace(stores.processor("parse"), sockets=(rows,))
    stores.apply(made.owner, NetworkSpec(name="shop", processors=(parse,)))
    made.add("periods_worker", Role.AGENT)
    made.add("periods_leader", Role.SCHEDULER)
    made.add("periods_support", Role.OPERATOR, hides_payloads=True)
    yield made
    made.close()


@pytest.mark.slow
def test_a_sent_period_fails_and_a_backfill_repeats_it(
    team: Team, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    published = []
    monkeypatch.setattr(
        "schedulerd.schedules.backfills.publish", lambda _control, sent: published.extend(sent)
    )
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    recorder = team.owner.traffic.recorder

    with ExitStack() as stack:
        worker, leader, support = (
            Control(settings, stack.enter_context(team.store(f"periods_{name}")), LazyBroker(list))
            for name in ("worker", "leader", "support")
        )

        def lead() -> None:
            Cron(leader, FlowCache(leader), 0).fire(leader.clock.now())

        socket = team.owner.flows.socket("parse.rows", "shop")
        message = Message.first("sent", Value(b'"2025-01-17"'))
        assert period_sends.claim(worker, socket, message) is None
        failure = Failure(type="ValueError", message="bad rows")
        failed = {"status": CallStatus.FAILED, "failure": failure, "result": None}
        recorder.commit([stores.finished_commit("sent", run_id="sent", **failed)])
        lead()
        record = team.owner.due_records.get(QUEUE, KEY, with_payloads=True)
        assert (record.outcome, record.reason[-8:]) == ("failed", "bad rows")

        planned = backfills.plan(support, "shop/parse.rows", "2025-01-17", "2025-01-17")
        backfills.submit(support.for_user("cli"), planned)
        lead()
        run_id = published[0].message.id
        recorder.commit([stores.finished_commit(run_id, run_id=run_id, result=b"7")])
        lead()
        assert team.owner.due_records.get(QUEUE, KEY, with_payloads=True).result.body == b"7"
        assert set(due_labels.labels(support, ["sent", run_id]).values()) == {"2025-01-17"}
        with pytest.raises(StateDenied):
            support.store.due_records.get(QUEUE, KEY, with_payloads=True)

        tagged_deletions.erase_expired(leader, ("customer=17",), leader.clock.now())
        support.store.traffic.calls.delete_runs([run_id])
        record = team.owner.due_records.get(QUEUE, KEY, with_payloads=True)
        assert (record.outcome, record.result) == ("good", None)

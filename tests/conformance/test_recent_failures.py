"""The failed and the retrying calls of each task, on both databases."""

from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from flowctl.features.monitoring.services import task_failures, usual_durations
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.fleet import LongCall
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.conformance.test_state_rollouts import connect
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.stores import NOON


def record(store: Store, name: str, status: CallStatus, error: str, **fields: Any) -> None:
    failure = Failure(type=error, message="no")
    commit = stores.finished_commit(name, status=status, failure=failure, **fields)
    store.traffic.recorder.commit([commit])


def test_failed_calls_are_counted_with_their_runs(store: Store) -> None:
    for name, run, seconds in (("old", "r0", -90), ("a", "r1", 2), ("b", "r1", 1), ("c", "r2", 0)):
        end = NOON + timedelta(seconds=seconds)
        record(store, name, CallStatus.FAILED, "KeyError", run_id=run, finished_at=end)
    record(store, "caught", CallStatus.FAILED, "KeyError", canvas="c:0?+", finished_at=NOON)
    since = NOON - timedelta(minutes=1)
    for limited, network in ((store, ""), (store, "shop"), (store.limit_to(("shop",)), "")):
        rows = limited.traffic.recent_failures.failed(network, since)
        assert rows == [("shop", "parse.rows", 3, 2, 3, "a")]
    assert store.traffic.recent_failures.failed("mail", since) == []
    assert store.limit_to(("mail",)).traffic.recent_failures.failed("", since) == []


def test_polls_and_interrupted_calls_do_not_count_as_retrying(store: Store) -> None:
    record(store, "poll", CallStatus.RETRYING, "Retry", canvas="c:0@")
    record(store, "stopped", CallStatus.RETRYING, "interrupted")
    assert store.traffic.recent_failures.retrying("") == []
    record(store, "a", CallStatus.RETRYING, "OSError", canvas="c:0@", attempt=3)
    record(store, "b", CallStatus.RETRYING, "Retry")
    (row,) = store.traffic.recent_failures.retrying("shop")
    assert (row.calls, row.attempts) == (2, 4)
    assert store.traffic.recent_failures.retrying("mail") == []


def test_limited_accounts_see_the_failing_tasks_of_their_networks(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    accounts: dict[str, tuple[Role, dict[str, Any]]] = {
        "blind": (Role.VIEWER, {"networks": ("shop",), "hides_payloads": True}),
        "scheduler": (Role.SCHEDULER, {}),
        "other": (Role.VIEWER, {"networks": ("mail",)}),
    }
    with closing(Team(shared_postgres)) as team:
        stores.apply(team.owner, stores.shop())
        record(team.owner, "a", CallStatus.FAILED, "KeyError", finished_at=datetime.now(UTC))
        record(team.owner, "b", CallStatus.RETRYING, "OSError", attempt=2)
        for name, (role, fields) in accounts.items():
            team.add(name, role, **fields)
            with connect(team.url(name), tmp_path) as control:
                seen = task_failures.read(control).values()
                counts = [(task.calls, task.retrying, task.has_failing_attempts) for task in seen]
                assert counts == ([] if name == "other" else [(1, 1, True)]), name
                if name == "blind":
                    long = LongCall(id="c", socket="parse.rows", since=NOON)
                    processor = control.store.flows.processor("parse", "shop")
                    assert usual_durations.longest(control, processor, long) is None

"""Who deletes old records of calls, and who also the cancellations of these calls."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.retention import Age
from flowctl.model.ids import CallId, alone
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from flowctl.services.records import retention
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.cancellation_keys import stored_keys


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    yield made
    made.close()


def test_users_delete_call_records_and_only_the_scheduler_deletes_cancellations(
    team: Team, tmp_path: Path
) -> None:
    def delete_record(role: Role, *networks: str) -> tuple[int, list[str]]:
        """Let an account delete the record of a cancelled call; return the number and the cancellations."""
        name = f"{role}{len(networks)}"
        team.add(name, role, networks=networks)
        team.owner.traffic.cancels.cancel(CallId(name))
        team.owner.traffic.recorder.commit(
            [stores.finished_commit(name, status=CallStatus.CANCELLED)]
        )
        settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(name)})
        settings.paths.make()
        with open_control(settings, name="test") as control:
            old, is_scheduler = [Age(kind="calls", seconds=60)], role is Role.SCHEDULER
            (found,) = retention.collect(
                control, old, "".join(networks), with_cancellations=is_scheduler
            )
        return found.count, sorted(stored_keys(team.owner, [alone(name)]))

    assert delete_record(Role.SCHEDULER) == (1, [])
    for role in (Role.OPERATOR, Role.DEVELOPER, Role.ADMIN):
        for networks in ((), ("shop",)):
            kept = alone(f"{role}{len(networks)}")
            assert delete_record(role, *networks) == (1, [kept]), (role, networks)

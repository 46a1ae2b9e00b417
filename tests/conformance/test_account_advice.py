"""Advice for accounts that may not read the dead letters on which it depends."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace

import pytest

from flowctl import LocalFlow
from flowctl.base import exit_codes
from flowctl.model.cluster.access import Role
from flowctl.state.store import Store
from tests.apps.scoped_app import flow, scatter
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team
from tests.support.advice import mentions, run_command

__all__ = ["flow"]


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    with closing(Team(shared_postgres)) as made:
        yield made


@pytest.fixture
def state_url(team: Team) -> str:
    return team.url(OWNER)


@pytest.fixture
def store(team: Team) -> Store:
    return team.owner


def test_a_wait_names_the_failed_call_that_a_gather_awaits(team: Team, flow: LocalFlow) -> None:
    run = scatter.send(["no such plan"]).id
    (failed,) = team.owner.traffic.runs.state(run).awaited
    team.add("advice_viewer", Role.VIEWER)
    team.add("advice_hidden", Role.OPERATOR, hides_payloads=True)
    for name in ("advice_viewer", "advice_hidden"):
        with team.store(name) as own:
            control = replace(flow._control, store=own)
            code, text = run_command(control, ["-q", "wait", "run", run, "--timeout", "0.2s"])
        assert code == exit_codes.TIMEOUT
        assert [mention.words for mention in mentions(text)] == [
            ["errors", verb, failed[:12]] for verb in ("retry", "rm")
        ], text

"""Backups of a database with accounts: the owner makes them, and daemons with accounts go on working."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from flowctl.errors import StateDenied
from flowctl.model.cluster.access import Role
from flowctl.state.requests.message_spool import MessageSpool
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.stores import finished_commit, outgoing


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    yield made
    made.close()


def test_backup_includes_messages_sent_by_daemons_with_accounts(team: Team) -> None:
    team.add("backup_agent", Role.AGENT)
    team.add("backup_admin", Role.ADMIN)
    lines: list[bytes] = []
    with team.store("backup_agent") as agent, closing(MessageSpool(stores.NOON)) as messages:
        team.owner.sent_messages.keep_sent("ana")
        agent.traffic.recorder.commit([finished_commit("a", outgoing("b"))])
        agent.traffic.outbox.mark_sent([outgoing("b")])
        team.owner.dumps.back_up(lines.append, messages, "0.1")
        team.owner.sent_messages.forget_sent("ana")
        agent.traffic.recorder.commit([finished_commit("c", outgoing("d"))], sent=[outgoing("b")])
    team.owner.dumps.restore(iter(b"".join(lines).decode().splitlines()), "backup", replace=True)
    unsent = team.owner.traffic.outbox.list_unsent(team.owner._clock.now(), 10)
    assert [sent.message.id for sent in unsent] == ["b"]
    with team.store("backup_agent") as agent:
        agent.traffic.outbox.mark_sent(unsent)
    with team.store("backup_admin") as admin, pytest.raises(StateDenied):
        admin.sent_messages.keep_sent("ben")


def test_accounts_cannot_use_the_function_that_keeps_messages(team: Team) -> None:
    team.add("backup_viewer", Role.VIEWER)
    team.owner.sent_messages.keep_sent("ana")
    allowed = "SELECT has_function_privilege(%s, 'flowctl_keep_sent()', 'EXECUTE')"
    assert team.sql(OWNER, allowed, OWNER) == [(True,)]
    assert team.sql(OWNER, allowed, "backup_viewer") == [(False,)]
    team.owner.sent_messages.forget_sent("ana")

"""Only accounts that may change code move the commit of a git source."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.errors import Denied
from flowctl.model.cluster.access import Role
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.repositories import Repository


def test_operator_restart_keeps_the_git_commit(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    @contextmanager
    def control_of(name: str) -> Iterator[Control]:
        settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(name)})
        settings.paths.make()
        with open_control(settings, name="test") as control:
            yield control.for_user("cli")

    repository = Repository(tmp_path / "repository")
    source = Source(kind=SourceKind.GIT, url=repository.url, module="m", commit=repository.first)
    latest = repository.commit()
    with closing(Team(shared_postgres)) as team:
        team.add("commit_operator", Role.OPERATOR)
        team.add("commit_developer", Role.DEVELOPER)
        with team.store(OWNER) as store:
            parse, other = stores.shop().processors
            stores.apply(store, stores.shop(processors=(replace(parse, source=source), other)))
        # As an earlier release stored it.
        without = "spec::jsonb #- '{source,commit}'"
        team.sql(OWNER, f"UPDATE processor SET spec = {without} WHERE name = 'store'")
        with control_of("commit_operator") as control:
            assert processors.scale(control, "store", "3").spec.concurrency == 3
            spec = processors.restart(control, "parse").spec
            assert spec.source == source
            moved = replace(spec, source=replace(source, commit=latest))
            with pytest.raises(Denied):
                control.store.flows.rewrite("shop", "parse", moved, receipt=None)
        with control_of("commit_developer") as control:
            assert processors.restart(control, "parse").spec.source.commit == latest

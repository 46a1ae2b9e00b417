"""The files of a project are for the developers of its network, and for the daemons."""

from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.errors import Denied, NotFound
from flowctl.model.cluster.access import Role
from flowctl.model.networks import snapshots
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.services.control import Control, LazyBroker
from flowctl.services.sources import code_changes
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team


def test_rights_to_uploaded_files(shared_postgres: PostgresServer, tmp_path: Path) -> None:
    snapshot, blobs = snapshots.pack({"a/b.py": ("file", b"\0code")})
    source = Source(kind=SourceKind.PROJECT, project="/p", snapshot=snapshot, module="a.b")
    network = stores.shop(processors=(replace(stores.processor("parse"), source=source),), plugs=())
    with closing(Team(shared_postgres)) as team:
        team.add("dev", Role.DEVELOPER, networks=("shop",))
        with team.store("dev") as store:
            store.project_files.add("shop", blobs | {snapshots.digest_of(b"old"): b"old"})
        stores.apply(team.owner, network)
        team.add("dev", Role.DEVELOPER, networks=("bank",))
        with team.store("dev") as store, pytest.raises(NotFound):
            store.project_files.blobs_of("shop", snapshot)
        team.add("dev", Role.OPERATOR)
        with team.store("dev") as store, pytest.raises(Denied):
            store.project_files.blobs_of("shop", snapshot)
        with team.store("dev") as store:
            control = Control(load({"FLOWCTL_HOME": str(tmp_path)}), store, LazyBroker(pytest.fail))
            inline = stores.processor("parse", source=Source(kind=SourceKind.CODE, module="a"))
            (change,) = code_changes.between(control, stores.shop(processors=(inline,)), network)
        assert (change.path, change.lines) == ("", ())
        assert "needs the right to develop" in change.note
        team.add("dev", Role.SCHEDULER)
        with team.store("dev") as store:
            store.project_files.delete_unused()
        team.add("dev", Role.AGENT)
        with team.store("dev") as store:
            assert store.flows.processor("parse", "shop").spec.source == source
            assert store.project_files.blobs_of("shop", snapshot) == blobs
        assert team.sql("dev", "SELECT count(*) FROM project_blob") == [(len(blobs),)]

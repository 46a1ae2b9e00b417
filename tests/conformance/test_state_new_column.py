"""A new column of calls needs only a field of `Call` and a migration."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import flowctl
from flowctl.model.calls import calls
from flowctl.model.calls.call_queries import CallFilter
from flowctl.state.db.postgres_commit import MANY_CALLS
from flowctl.state.schema import required_version
from flowctl.state.store import open_store
from tests.support.stores import finished_commit
from tests.support.transactions import recorded_transactions

PACKAGE = Path(flowctl.__file__).parent
FIELD = '    together: Annotated[str, Trait.FROM_MESSAGE] = ""\n'
MIGRATION = "ALTER TABLE call ADD COLUMN together ${text} NOT NULL DEFAULT ''"
NEXT_RELEASE = f"""
import json, sys
from agentd.worker.call.routing import running_record
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.commits import Finished
from flowctl.state.store import open_store
from tests.support.flows import NOW, message, route

def record(id_):
    return running_record(route(), message(id_, together=id_), received_at=NOW, started_at=NOW)

store = open_store(sys.argv[1])
store.migrate()
recorder = store.traffic.recorder
recorder.begin([record("begun")])
recorder.commit([Finished(call=record("small"))])
recorder.commit([Finished(call=record(f"large{{n}}")) for n in range({MANY_CALLS})])
recorder.commit([Finished(call=record("small")), Finished(call=record("beside a repeat"))])
found, _ = store.traffic.calls.page(CallFilter(limit=1000))
print(json.dumps({{call.id: call.together for call in found}}))
"""


@pytest.fixture(scope="module")
def next_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with a copy of the package that has the field and the migration."""
    folder = tmp_path_factory.mktemp("next_release")
    copy = Path(shutil.copytree(PACKAGE, folder / "flowctl"))
    model = copy / Path(calls.__file__).relative_to(PACKAGE)
    before, method, after = model.read_text().partition("\n    @property\n    def is_unrun")
    model.write_text(before + FIELD + method + after)
    (copy / "state" / "migrations" / f"{required_version() + 1:04}_together.sql").write_text(
        MIGRATION
    )
    return folder


@pytest.fixture(params=["sqlite", "postgres"])
def url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path / 'state.db'}"
    return str(request.getfixturevalue("postgres_server").database())


@pytest.mark.slow
def test_a_field_and_a_migration_make_a_column(next_release: Path, url: str) -> None:
    printed = subprocess.check_output(
        [sys.executable, "-c", NEXT_RELEASE, url],
        cwd=next_release,
        env=os.environ | {"PYTHONPATH": str(PACKAGE.parent)},
    )
    ids = ["begun", "small", "beside a repeat", *(f"large{n}" for n in range(MANY_CALLS))]
    assert json.loads(printed) == {id_: id_ for id_ in ids}

    # A worker of the present release does not know the column.
    with closing(open_store(url)) as store:
        transactions = recorded_transactions(store)
        assert store.traffic.recorder.commit([finished_commit("present")]).won == {"present"}
        assert transactions == [] or url.startswith("sqlite")
        assert store.traffic.calls.count(CallFilter()) == len(ids) + 1

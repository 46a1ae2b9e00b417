from pathlib import Path

import msgspec
import pytest

from agentd.host.processes import Identity
from agentd.machine.inputs import BuiltEnvironment, Key, Version
from agentd.supervisor.worker_registry import RegistryEntry, WorkerRegistry

ENTRY = RegistryEntry(
    name="h1.shop.parse.worker.1",
    key=Key("shop", "parse.deploy1"),
    token="t1",
    version=Version(2, 1),
    environment=BuiltEnvironment(
        python="/env/bin/python", paths=("/src",), commit="c0ffee", key="k"
    ),
)


def test_entries_can_be_written_read_and_removed(tmp_path: Path) -> None:
    journal = WorkerRegistry(tmp_path / "j")
    journal.write(ENTRY)
    known = msgspec.structs.replace(ENTRY, identity=Identity("boot", 12, 345))
    journal.write(known)
    assert list(WorkerRegistry(tmp_path / "j").read()) == [known]
    journal.delete(ENTRY.name)
    journal.delete(ENTRY.name)
    assert list(journal.read()) == []


def test_damaged_entry_is_set_aside(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    journal = WorkerRegistry(tmp_path)
    journal.write(ENTRY)
    (tmp_path / "bad.worker").write_text('{"name": 3}')
    assert list(journal.read()) == [ENTRY]
    assert list(journal.read()) == [ENTRY]
    assert (tmp_path / "bad.damaged").exists()
    assert "was renamed" in caplog.text

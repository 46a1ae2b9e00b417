"""What failed and was corrected is tried at once: the clocks of these tests stand still."""

from pathlib import Path
from queue import SimpleQueue

import pytest
from msgspec.structs import replace

from agentd.machine.daemon_actions import BuildEnvironment
from agentd.machine.inputs import (
    BuildFailure,
    BuildInputsChanged,
    Built,
    BuiltEnvironment,
    Key,
    Version,
)
from agentd.supervisor.event_sources import Builders, QueueItem
from flowctl.errors import BuildFailed
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Source, SourceKind
from tests.support import executor_harness
from tests.support.agent_transcript import Playbook, make_assignment
from tests.support.inbox import TIMEOUT

PARSE = "parse.deploy1"
KEY = Key("shop", PARSE)


def test_corrected_build_does_not_wait_for_the_next_retry() -> None:
    play = Playbook()
    play.lists(make_assignment())
    for _ in range(12):
        play.breaks(PARSE)
        while f"build {PARSE} v1.0" not in play.ticks(0.5):
            pass
    play.breaks(PARSE)
    assert play.receives(BuildInputsChanged(KEY, Version(2, 0))) == [], "another version"
    assert play.receives(BuildInputsChanged(KEY, Version(1, 0))) == [f"build {PARSE} v1.0"]


def test_a_folder_that_appears_corrects_the_build_that_missed_it(tmp_path: Path) -> None:
    folder, results = tmp_path / "code", SimpleQueue[QueueItem]()

    def build(_: Assignment) -> BuiltEnvironment:
        if not folder.is_dir():
            raise BuildFailed("no such folder")
        return BuiltEnvironment(python="/env/bin/python")

    builders = Builders(build, results)
    source = Source(kind=SourceKind.PATH, path=str(folder), module="job")
    desired = make_assignment()
    spec = replace(desired.processor.spec, source=source)
    desired = replace(desired, processor=replace(desired.processor, spec=spec))
    build = BuildEnvironment(KEY, Version(1, 0), desired)
    builders.build(build)
    assert isinstance(results.get(timeout=TIMEOUT), BuildFailure)
    assert builders.changed_inputs([KEY]) == []
    folder.mkdir()
    assert builders.changed_inputs([KEY]) == [BuildInputsChanged(KEY, Version(1, 0))]
    assert builders.changed_inputs([KEY]) == []
    builders.build(build)
    assert isinstance(results.get(timeout=TIMEOUT), Built)
    assert not builders.has_failed


def test_a_failed_build_of_a_removed_deployment_is_forgotten() -> None:
    events = SimpleQueue[QueueItem]()

    def build(_: Assignment) -> BuiltEnvironment:
        raise BuildFailed("no such folder")

    builders = Builders(build, events)
    builders.build(BuildEnvironment(KEY, Version(1, 0), make_assignment()))
    events.get(timeout=TIMEOUT)
    assert builders.has_failed
    assert builders.changed_inputs([]) == []
    assert not builders.has_failed


@pytest.mark.slow
def test_executors_with_a_new_setup_start_at_once_after_failures(tmp_path: Path) -> None:
    class Stand(executor_harness.Stand):
        code = "import there_is_no_such_module"

    stand = Stand(tmp_path)
    pool = stand.crew.pool
    stand.turn_until(lambda: not list(pool))
    pool.adjust(0.0)
    assert list(pool) == [], "it waits before the next try"
    stand.code = "def rows(n): return n"
    pool.replace_all()
    pool.adjust(0.0)
    stand.turn_until(lambda: stand.ready)
    stand.crew.close()

"""How a worker with one slot fetches and starts the calls of batches, beside those of other tasks."""

from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec import structs

from agentd.worker.call.active_call import SUSPECT_AFTER, ActiveCall, CallState
from agentd.worker.executors.batch_manager import BatchManager
from agentd.worker.executors.executor import ExecutorCallbacks
from agentd.worker.executors.executor_manager import ExecutorManager
from agentd.worker.executors.sides import Sides
from agentd.worker.intake.admission import Admission
from agentd.worker.intake.consumer import CALLS, Windows, ranked_lane
from agentd.worker.intake.partition_demand import PartitionIntake
from agentd.worker.prefetch_control import PrefetchControl
from flowctl.model.networks.limits import Batch
from tests.support.agent_transcript import make_assignment
from tests.support.flows import NOW, item, route

SIZE = 10
PLAIN = route()
SOCKET = structs.replace(
    PLAIN.socket, name="parse.many", spec=structs.replace(PLAIN.socket.spec, batch=Batch(size=SIZE))
)
LANES = [CALLS, SOCKET.name, ranked_lane(SOCKET.name, 0)]


class Intake:
    """The parts of a worker between its subscriptions and its executor."""

    def __init__(self) -> None:
        self.now = 100.0
        self.running: list[ActiveCall] = []
        clock = Mock(monotonic=lambda: self.now, now=lambda: NOW)
        callbacks = ExecutorCallbacks(Mock(), Mock(), Mock(), Mock())

        self.manager = BatchManager(Mock(), lambda _: None, callbacks, clock)
        self.manager.set_batches([SOCKET], [{"name": SOCKET.spec.task, "is_batch": True}])
        self.admission = Admission(self.manager, clock)
        self.admission.assign(structs.replace(make_assignment(), sockets=(PLAIN.socket, SOCKET)))

        self._consumer = Mock(call_lanes=lambda _: LANES, lane_of=lambda tag: LANES[tag[0]])
        sides = Sides(self.manager, self.admission, Mock(), callbacks, clock)
        triage = Mock(separate={SOCKET.name}, blocked={})
        partitions = PartitionIntake()
        partitions.has_loaded = True
        self.control = PrefetchControl(
            sides, self.admission, triage, self._consumer, partitions, []
        )

    def start(self, call: ActiveCall) -> bool:
        if is_free := not self.running:
            call.start(self.now, NOW)
            self.running.append(call)
        return is_free

    def admit(self, calls: list[ActiveCall]) -> list[ActiveCall]:
        """Return the calls whose starts are to be recorded."""
        starts = self.admission.admit(calls, self.now).starts
        self.manager.flush()
        return starts

    def windows(self) -> Windows:
        self.control.apply(None, Mock(), accepts=True, most=1000)
        return self._consumer.set_prefetch.call_args.args[0]


@pytest.fixture
def intake(monkeypatch: pytest.MonkeyPatch) -> Intake:
    made = Intake()
    monkeypatch.setattr(ExecutorManager, "slots", lambda _: 1)
    monkeypatch.setattr(ExecutorManager, "has_room", lambda _: not made.running)
    monkeypatch.setattr(ExecutorManager, "running_calls", lambda _: made.running)
    monkeypatch.setattr(ExecutorManager, "take", lambda _, call: made.start(call))
    return made


def calls_of(lane: str, count: int, **fields: Any) -> list[ActiveCall]:
    """Return calls that were delivered long ago."""
    through = PLAIN if lane == CALLS else replace(PLAIN, socket=SOCKET, has_lane=True)
    calls = [item(through, CallState.RECEIVED, call_id=f"{lane}{n}") for n in range(count)]
    tags = [(LANES.index(lane), 1)]
    return [structs.replace(call, tags=tags, delivered=0.0, **fields) for call in calls]


def test_calls_that_have_waited_start_as_one_batch(intake: Intake) -> None:
    intake.admit(calls_of(SOCKET.name, SIZE - 1))
    assert len(intake.running[0].members) == SIZE - 1


@pytest.mark.parametrize(("lost_starts", "size"), [(0, SIZE), (SUSPECT_AFTER + 1, 1)])
def test_suspect_calls_start_as_one_batch_unless_workers_keep_dying(
    intake: Intake, lost_starts: int, size: int
) -> None:
    counted = intake.admit(calls_of(SOCKET.name, 2 * SIZE, suspect=True, lost_starts=lost_starts))
    intake.admit(counted)
    assert len(counted) == len(intake.running[0].members) == size


def test_batches_of_any_priority_are_fetched_in_bulk(intake: Intake) -> None:
    assert [lane for lane in LANES if lane in intake.windows().singly] == [CALLS]


def test_the_calls_of_a_spare_batch_are_not_returned(intake: Intake) -> None:
    intake.manager.recent.add([0.2], intake.now)
    intake.admit(calls_of(SOCKET.name, intake.windows().by_lane[SOCKET.name]))
    intake.windows()

    assert len(intake.admission.waiting) == SIZE
    assert not intake.control.holding.returns_waiting


def test_a_backlog_of_batches_leaves_a_turn_to_other_tasks(intake: Intake) -> None:
    intake.admit(calls_of(SOCKET.name, 2 * SIZE))
    assert intake.windows().by_lane[CALLS] == 1

    intake.admit(calls_of(CALLS, 1))
    intake.windows()
    assert intake.control.holding.returns_waiting
    assert intake.windows().by_lane[SOCKET.name] == 0


def test_a_slot_is_reserved_for_a_returned_batch_until_it_starts(intake: Intake) -> None:
    intake.control.note_returned(calls := calls_of(SOCKET.name, SIZE))
    assert intake.windows().by_lane[CALLS] == 0

    intake.now += 0.01
    intake.admit(calls)
    assert intake.windows().by_lane[CALLS] == 1

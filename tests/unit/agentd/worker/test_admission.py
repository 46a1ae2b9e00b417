"""The rules that a call passes between its arrival and its start."""

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from msgspec import structs

from agentd.worker.call.active_call import SUSPECT_AFTER, ActiveCall, CallState
from agentd.worker.call.routing import MAX_HOPS
from agentd.worker.call.unstarted import unscheduled
from agentd.worker.intake.admission import Admission, Decisions
from flowctl.base.clock import SystemClock
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.held_calls import LimitPlace
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.pointers import Pointer
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.ids import alone
from flowctl.model.networks.flow import Argument, Task
from flowctl.model.networks.limits import Batch, PartitionLimit, Rate
from tests.support.agent_transcript import make_assignment
from tests.support.flows import NOW, item, plug, route, socket

TASK = Task(
    name="rows",
    processor="parse",
    module="parse",
    arguments=(Argument(name="left", position=0, kind="POSITIONAL_OR_KEYWORD"),),
)


class Executors:
    """Starts calls as long as it has room."""

    def __init__(self) -> None:
        self.room, self.is_loaded = 100, True
        self.started: list[str] = []

    def has_loaded(self) -> bool:
        return self.is_loaded

    def has_room(self) -> bool:
        return len(self.started) < self.room

    def take(self, call: ActiveCall) -> bool:
        if not self.has_room():
            return False
        call.start(0.0, NOW)
        self.started.append(call.message.id)
        return True


@pytest.fixture
def executors() -> Executors:
    return Executors()


@pytest.fixture
def admission(executors: Executors) -> Admission:
    made = Admission(executors, SystemClock())
    made.assign(make_assignment())
    made.tasks = (TASK,)
    return made


def new(call_id: str = "c1", argument: str = "", **fields: Any) -> ActiveCall:
    inbound = plug("read.file", "parse.rows", argument=argument)
    return item(route(inbound=inbound), CallState.RECEIVED, call_id=call_id, **fields)


def test_calls_start_in_order_and_returned_ones_go_first(
    admission: Admission, executors: Executors
) -> None:
    executors.room = 1
    assert admission.admit([new("c1"), new("c2"), new("c3")], 0.0) == Decisions()
    assert [call.state for call in admission.waiting] == [CallState.READY, CallState.WAITING]
    admission.put_back([item(route(), call_id="c4"), item(route(), call_id="c5")])
    executors.room = 5
    admission.admit((), 0.0)
    assert executors.started == ["c1", "c4", "c5", "c2", "c3"]


def test_a_call_for_the_batch_of_a_former_socket_is_given_back(
    admission: Admission, executors: Executors
) -> None:
    call = new()
    former = call.route.socket
    batched = structs.replace(
        former, name="old.rows", spec=structs.replace(former.spec, batch=Batch(size=2))
    )
    call.route = replace(call.route, socket=batched)
    assert (admission.admit([call], 0.0).stale, executors.started) == ([call], [])


@pytest.mark.parametrize("flag", ["redelivered", "again", "keyed"])
def test_a_possible_duplicate_starts_once_after_its_lookup(
    admission: Admission, executors: Executors, flag: str
) -> None:
    call = new(**{flag: True})
    assert admission.admit([call, new("c2")], 0.0) == Decisions(lookups=[call])
    for _ in range(2):  # the committer repeats its steps after an outage
        assert admission.admit([call], 0.0) == Decisions()
    assert executors.started == (["c1", "c2"] if flag == "redelivered" else ["c2", "c1"])


def test_the_copy_of_a_cancelled_step_before_a_handler_ends_only_after_its_lookup(
    admission: Admission, executors: Executors
) -> None:
    executors.room = 0
    admission.admit([new("c2")], 0.0)
    call = new(redelivered=True, canvas=Pointer("k1", (0,), keep=True).text())
    admission.cancellations.take([alone("c1")])
    assert admission.admit([call], 0.0) == Decisions(lookups=[call])
    [(ended, outcome)] = admission.admit([call], 0.0).ended
    assert (ended, outcome.failure.type) == (call, "cancelled")


def test_a_cancelled_call_with_a_key_ends_only_after_its_lookup(admission: Admission) -> None:
    keyed, plain = new("c1", keyed=True), new("c2")
    admission.cancellations.take([alone("c1"), alone("c2")])

    decisions = admission.admit([keyed, plain], 0.0)
    assert decisions.lookups == [keyed]
    assert [call for call, _ in decisions.ended] == [plain]

    [(ended, outcome)] = admission.admit([keyed], 0.0).ended
    assert (ended, outcome.failure.type) == (keyed, "cancelled")


def test_a_retried_dead_letter_is_looked_up(admission: Admission, executors: Executors) -> None:
    letter = new("c1", reason="ValueError: no")
    assert admission.admit([letter, new("c2")], 0.0) == Decisions(lookups=[letter])
    assert executors.started == ["c2"]


def test_calls_behind_a_redelivered_one_start_when_it_turns_out_to_have_ended(
    admission: Admission, executors: Executors
) -> None:
    returned, other = new("c1", redelivered=True), new("c3")
    other.route = replace(other.route, socket=socket("parse.tick"))
    admission.admit([returned, new("c2"), other], 0.0)
    assert (executors.started, admission.has_work) == (["c3"], True)
    returned.move(CallState.RELEASED)
    admission.admit((), 0.0)
    assert executors.started == ["c3", "c2"]


def test_a_held_call_does_not_wait_for_the_lookup_of_another_partition(
    admission: Admission, executors: Executors
) -> None:
    returned, other = taken("c1", at=0.0), taken("c2", at=0.0)
    returned.redelivered = True
    for call in (returned, other):
        limit = PartitionLimit(by="customer", concurrency=1)
        call.route = replace(call.route, socket=socket(limit=limit))
    assert admission.admit([returned, other], 0.0).lookups == [returned]
    assert executors.started == ["c2"]


def test_calls_of_a_paused_socket_leave_from_every_place(
    admission: Admission, executors: Executors
) -> None:
    executors.room = 0
    waiting, other, behind = new("c1"), new("c2"), new("c4")
    other.route = replace(other.route, socket=socket("parse.tick"))
    looked_up = new("c3", redelivered=True)
    admission.admit([waiting, other, looked_up, behind], 0.0)
    paused = structs.replace(waiting.route.socket, paused=True)
    admission.assign(structs.replace(make_assignment(), sockets=(paused, other.route.socket)))
    assert admission.withdraw_paused() == [waiting, behind]
    executors.room = 5
    assert admission.admit([looked_up], 0.0).stale == [looked_up]
    assert executors.started == ["c2"]


def test_a_value_for_an_argument_is_joined_if_the_task_has_it(admission: Admission) -> None:
    known, unknown = new("c1", "left"), new("c2", "right")
    decisions = admission.admit([known, unknown], 0.0)
    assert [(call, call.state) for call, _ in decisions.arrivals] == [(known, CallState.JOINING)]
    assert [(call, why.type) for call, why in decisions.refused] == [(unknown, "malformed")]


def test_an_absent_value_is_skipped_and_a_cycle_is_refused(
    admission: Admission, executors: Executors
) -> None:
    absent, cyclic = new("c1", content_type=ABSENT), new("c2", hops=MAX_HOPS + 1)
    decisions = admission.admit([absent, cyclic], 0.0)
    assert decisions.skipped == [absent]
    assert [(call, why.type) for call, why in decisions.refused] == [(cyclic, "cycle")]
    assert executors.started == []


@pytest.mark.parametrize(("max_rounds", "most"), [(None, 1000), (1, 1), (50_000, 50_000)])
def test_a_loop_has_as_many_rounds_as_its_task_allows(
    admission: Admission, executors: Executors, max_rounds: int | None, most: int
) -> None:
    last, surplus = new("c1", round=most - 1), new("c2", round=most)
    plain = last.route.socket
    limited = structs.replace(plain, spec=structs.replace(plain.spec, max_rounds=max_rounds))
    last.route = surplus.route = replace(last.route, socket=limited)
    ((refused, why),) = admission.admit([last, surplus], 0.0).refused
    assert (refused, why.type, executors.started) == (surplus, "cycle", ["c1"])
    assert f"after {most:,} round" in why.message
    assert "`max_rounds`" in why.message


@pytest.mark.parametrize(
    ("cancelled", "ended"),
    [("gone", ["c1"]), ("r1", ["c1", "c2", "c3"]), (alone("c2"), ["c2"]), (alone("r1"), [])],
)
def test_calls_of_a_cancelled_run_or_canvas_end(
    admission: Admission, cancelled: str, ended: list[str]
) -> None:
    admission.cancellations.take([cancelled])
    calls = [new("c1", canvas="gone:0.1"), new("c2", canvas="other:0.1"), new("c3", canvas="odd")]
    assert [call.message.id for call, _ in admission.admit(calls, 0.0).ended] == ended


def test_a_call_that_is_cancelled_later_never_starts(
    admission: Admission, executors: Executors
) -> None:
    executors.room = 0
    first, waiting, looked_up = new("c1"), new("c2"), new("c3", keyed=True)
    admission.admit([first, waiting, looked_up], 0.0)
    admission.cancellations.take([alone("c2"), alone("c3")])
    assert [call for call, _ in admission.withdraw_cancelled().ended] == [waiting]
    executors.room = 5
    assert [call for call, _ in admission.admit([looked_up], 0.0).ended] == [looked_up]
    assert executors.started == ["c1"]


def test_the_rate_holds_calls(admission: Admission, executors: Executors) -> None:
    assert admission.assign(make_assignment(rate=Rate(calls=8, per=1.0)))
    admission.admit([new("c1"), new("c2")], 0.0)
    assert (executors.started, admission.delay(0.0)) == (["c1"], 0.125)
    admission.admit((), 0.125)
    assert executors.started == ["c1", "c2"]


def limit_to_five_a_second(admission: Admission, owner: str) -> None:
    rate = Rate(calls=5)
    if owner == "processor":
        admission.assign(make_assignment(rate=rate))
    else:
        admission.assign(structs.replace(make_assignment(), sockets=(socket(rate=rate),)))


def taken(call_id: str, at: float) -> ActiveCall:
    """Return a held call whose turn has come."""
    call = new(call_id)
    call.place = LimitPlace(call.route.socket.queue, 1, "lease")
    call.delivered = at
    return call


@pytest.mark.parametrize("owner", ["processor", "socket"])
def test_a_held_call_that_is_given_back_does_not_count_for_the_rate(
    admission: Admission, executors: Executors, owner: str
) -> None:
    limit_to_five_a_second(admission, owner)
    late = taken("c2", at=0.0)
    admission.admit([taken("c1", at=0.0), late], 0.0)
    assert admission.admit((), 61.0).stale == [late]
    admission.admit([taken(name, at=61.0) for name in ("c2", "c3", "c4")], 61.0)
    assert executors.started == ["c1", "c2", "c3"], "the whole burst is left"


def taken_at_a_rate(call_id: str, at: float) -> ActiveCall:
    """Return a held call that the rate of its limit has counted."""
    call = taken(call_id, at)
    call.route = replace(call.route, socket=socket(limit=PartitionLimit(rate=Rate(calls=1))))
    return call


@pytest.mark.parametrize("owner", ["processor", "socket"])
def test_a_call_that_a_rate_has_delayed_passes_the_rate_of_its_limit_again(
    admission: Admission, executors: Executors, owner: str
) -> None:
    limit_to_five_a_second(admission, owner)
    admission.admit([taken_at_a_rate("c1", at=0.0)], 0.0)
    delayed = taken_at_a_rate("c2", at=0.01)
    admission.admit([delayed], 0.01)
    assert (admission.admit((), 0.21).stale, executors.started) == ([delayed], ["c1"])
    admission.admit([taken_at_a_rate("c2", at=0.22)], 0.22)
    assert executors.started == ["c1", "c2"]


def test_a_delayed_call_keeps_its_turn_among_other_calls_of_the_processor(
    admission: Admission, executors: Executors
) -> None:
    limit_to_five_a_second(admission, "processor")
    admission.admit([new("c1")], 0.0)
    admission.admit([taken_at_a_rate("c2", at=0.01), new("c3"), new("c4")], 0.01)
    admission.admit((), 0.21)
    admission.admit([taken_at_a_rate("c2", at=0.22)], 0.22)
    assert executors.started == ["c1", "c2"]
    admission.admit((), 0.42)
    assert executors.started == ["c1", "c2", "c3"]


def test_a_held_call_that_has_waited_only_for_an_executor_starts(
    admission: Admission, executors: Executors
) -> None:
    limit_to_five_a_second(admission, "processor")
    executors.room = 0
    admission.admit([taken_at_a_rate("c1", at=0.0)], 0.0)
    executors.room = 1
    assert (admission.admit((), 5.0).stale, executors.started) == ([], ["c1"])


@pytest.mark.parametrize("owner", ["processor", "socket"])
def test_an_expired_call_does_not_count_for_the_rate(
    admission: Admission, executors: Executors, owner: str
) -> None:
    limit_to_five_a_second(admission, owner)
    expired = new("c1", expires=NOW - timedelta(days=3650))
    decisions = admission.admit([expired, new("c2"), new("c3")], 0.0)
    assert [call for call, _ in decisions.refused] == [expired]
    assert executors.started == ["c2"]


def test_bound_values_wait_for_the_parameters_of_the_task(
    admission: Admission, executors: Executors
) -> None:
    executors.is_loaded = False
    call = new(content_type=BOUND, body=b'{"input": 7}')
    admission.admit([call], 0.0)
    assert executors.started == []
    executors.is_loaded = True
    admission.admit((), 0.0)
    assert (executors.started, call.input.body) == (["c1"], b'{"left":7}')


def test_a_call_that_was_redelivered_a_few_times_is_not_counted(
    admission: Admission, executors: Executors
) -> None:
    call = new(redelivered=True, deliveries=SUSPECT_AFTER)
    assert admission.admit(admission.admit([call], 0.0).lookups, 0.0) == Decisions()
    assert executors.started == ["c1"]


def test_the_start_of_a_suspect_call_is_counted_once_when_an_executor_is_free(
    admission: Admission, executors: Executors
) -> None:
    executors.room = 0
    call = new(redelivered=True, deliveries=SUSPECT_AFTER + 1)
    lookups = admission.admit([call], 0.0).lookups
    assert admission.admit([*lookups, new("c2")], 0.0) == Decisions()
    executors.room = 5
    assert [admission.admit((), 0.0).starts for _ in range(2)] == [[call], []]
    assert executors.started == []
    admission.admit([call], 0.0)
    assert executors.started == ["c1", "c2"]


def on_trial(count: int) -> list[ActiveCall]:
    calls = [new(f"c{number}", deliveries=SUSPECT_AFTER + 1) for number in range(count)]
    for call in calls:
        call.trial = 3.0
        call.lost_starts = 2
    return calls


def test_calls_that_died_together_are_tried_in_turn_while_others_run(
    admission: Admission, executors: Executors
) -> None:
    calls = on_trial(10)
    calls[7].lost_starts += 1
    assert admission.admit([*calls, new("healthy")], 0.0).starts == calls[:1]
    admission.admit(calls[:1], 0.0)
    assert executors.started == ["c0", "healthy"]

    calls[0].move(CallState.ENDED)
    assert admission.admit((), 0.0) == Decisions(), "its outcome is not on record yet"

    calls[0].move(CallState.RELEASED)
    assert admission.admit((), 0.0) == Decisions(starts=[calls[7]])
    assert len(admission.withdraw()) == 9


def test_a_long_call_passes_its_trial_by_time(admission: Admission, executors: Executors) -> None:
    first, second = on_trial(2)
    admission.admit(admission.admit([first, second], 0.0).starts, 0.0)
    first.started = 1.0

    assert admission.has_work
    assert admission.admit((), 3.9) == Decisions()
    assert admission.admit((), 4.0) == Decisions(cleared=[first], starts=[second])


def test_a_trial_and_a_verdict_wait_until_the_worker_has_lived_without_the_call(
    admission: Admission, executors: Executors
) -> None:
    guilty, other = on_trial(2)
    guilty.verdict = Failure(type="poison", message="")
    guilty.calm, other.calm = 6.0, 3.0
    assert admission.admit([guilty, other, new("healthy")], 10.0) == Decisions()
    assert executors.started == ["healthy"]

    assert admission.has_work
    assert admission.trials.next_due() == 13.0
    assert admission.admit((), 13.0) == Decisions(starts=[other])

    other.move(CallState.RELEASED)
    assert admission.admit((), 15.9) == Decisions()
    assert admission.admit((), 16.0) == Decisions(refused=[(guilty, guilty.verdict)])


def assign_three_calls_per_executor(admission: Admission) -> None:
    mine = make_assignment()
    spec = structs.replace(mine.processor.spec, calls_per_executor=3)
    processor = structs.replace(mine.processor, spec=spec)
    deployment = structs.replace(mine.deployment, concurrency=3)
    admission.assign(structs.replace(mine, processor=processor, deployment=deployment))


def test_suspect_calls_of_executors_with_many_are_counted_together(
    admission: Admission, executors: Executors
) -> None:
    assign_three_calls_per_executor(admission)
    calls = [new(f"c{number}", deliveries=SUSPECT_AFTER + 1) for number in range(4)]
    assert (admission.admit(calls, 0.0).starts, executors.started) == (calls[:3], [])
    assert admission.admit(calls[:3], 0.0).starts == calls[3:]
    assert executors.started == ["c0", "c1", "c2"]


def test_calls_on_trial_are_not_counted_together(admission: Admission) -> None:
    assign_three_calls_per_executor(admission)
    calls = on_trial(3)
    assert admission.admit(calls, 0.0).starts == calls[:1]


def test_the_start_of_a_sound_call_is_not_counted_with_that_of_a_suspect_one(
    admission: Admission, executors: Executors
) -> None:
    assign_three_calls_per_executor(admission)
    suspect = new("c1", deliveries=SUSPECT_AFTER + 1)
    assert admission.admit([suspect, new("c2")], 0.0).starts == [suspect]
    admission.admit([suspect], 0.0)
    assert executors.started == ["c1", "c2"]


def test_a_scheduled_call_ends_if_its_schedule_was_removed_while_it_was_queued(
    admission: Admission, executors: Executors
) -> None:
    admission.assign(structs.replace(make_assignment(), sockets=(socket(),)))  # changed at NOW
    before = NOW - timedelta(seconds=1)
    queued = new("queued", scheduled=True, sent_at=before)
    retried = new("retried", scheduled=True, sent_at=before, attempt=2)
    others = [new("later", scheduled=True, sent_at=NOW), new("manual", sent_at=before)]
    ((call, outcome),) = admission.admit([queued, retried, *others], 0.0).ended
    assert call is queued
    assert outcome.failure is not None
    assert outcome.failure.message == "its schedule was removed before it started"
    assert executors.started == ["retried", "later", "manual"]


def test_a_redelivered_call_of_a_removed_schedule_may_have_started():
    returned = new("returned", scheduled=True)
    returned.redelivered = True

    message = unscheduled(returned, is_paused=False).message

    assert "may have started" in message
    assert "before it started" not in message


def test_an_expired_retry_fetches_the_other_values_of_its_join(admission: Admission) -> None:
    first, retry = (new(f"c{n}", "left", attempt=n, expires=NOW) for n in (1, 2))
    first.has_expired = retry.has_expired = True
    decisions = admission.admit([first, retry], 0.0)
    assert [call for call, _ in decisions.refused] == [first]
    assert [call for call, _ in decisions.arrivals] == [retry]


def test_a_call_of_a_removed_socket_is_still_checked_by_its_schema(admission, executors) -> None:
    checked = socket("parse.gone", schemas={"": '{"type": "string"}'})
    call = item(replace(route(), socket=checked), CallState.RECEIVED, body=b"1")
    ((_, outcome),) = admission.admit([call], 0.0).ended
    assert (outcome.failure.type, executors.started) == ("schema", [])

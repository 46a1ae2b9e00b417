"""A commit advances many canvases with as few statements as some, and mixes none of them up."""

from unittest.mock import patch

import pytest
from msgspec import structs

from flowctl.model.calls.canvas import Deadline, Guard
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.runs import RunStatus
from flowctl.model.states import CallStatus
from flowctl.planning.canvas_transaction import PatternEnd
from flowctl.portable.tasks.run_summaries import Parts
from flowctl.state.calls.canvas_rows import CanvasRows
from flowctl.state.calls.part_counts import PartCounts
from flowctl.state.db.database import Database, Mode
from tests.support.canvases import (
    evaluate,
    launch_commit,
    parallel,
    pipeline,
    returned_commit,
    step,
    success_commit,
    value_of,
)
from tests.support.stores import NOON, call

CHAIN = pipeline(step(), step("b.mark"))
MAP = pipeline(parallel(step(), step("b.mark"), step()), step("c.list"))
PROGRAMS = {
    "chain": CHAIN,
    "map": MAP,
    "map with kept failures": parallel(step(), step(), keep=True),
    "saga": Guard(body=Deadline(body=CHAIN, at=3600.0), handler=step()),
}


def run_together(store, program, ids, batch_size=1000):
    """Run a canvas for each ID, which is also the input of the canvas."""
    waiting = [launch_commit(program, id_, id_, run_id=id_, is_composition=True) for id_ in ids]
    while waiting:
        batch, waiting = waiting[:batch_size], waiting[batch_size:]
        next_steps = store.traffic.recorder.commit(batch).next_steps
        waiting += [success_commit(sent) for done in batch for sent in next_steps[done.call.id]]


@pytest.mark.parametrize("name", PROGRAMS)
@pytest.mark.slow
def test_further_canvases_need_no_further_statements(store, name):
    def statements(count):
        with patch.object(Database, "cursor", autospec=True, side_effect=Database.cursor) as cursor:
            run_together(store, PROGRAMS[name], [f"{count}-{number}" for number in range(count)])
        assert store.traffic.calls.get(f"{count}-0").status is CallStatus.FINISHED
        return cursor.call_count

    for_few = statements(6)
    assert statements(40) <= for_few


# With 7, a commit has whole lists, the end of a list, and the beginning of another.
@pytest.mark.parametrize("batch_size", [1, 7, 1000])
@pytest.mark.slow
def test_each_canvas_has_its_own_result_size_and_counts(store, batch_size):
    ids = ["r" * length for length in range(1, 9)]
    run_together(store, MAP, ids, batch_size)
    for id_ in ids:
        assert value_of(store, id_) == evaluate(MAP, id_)
        root = store.traffic.calls.get(id_)
        assert (root.size, root.outputs) == (len(store.traffic.calls.result(id_).body), 2)
        assert store.traffic.runs.state(id_).status is RunStatus.DONE
        assert PartCounts(store._database).of_run(id_) == {
            "a.mark": Parts(done=2, total=2, failed=0),
            "b.mark": Parts(done=1, total=1, failed=0),
        }


def test_a_dropped_send_leaves_the_steps_among_the_outputs(store):
    run_together(store, CHAIN, ["taken"])
    launch = returned_commit(CHAIN, outputs=1)
    launch.sent = (structs.replace(call("taken"), parent="task", status=CallStatus.QUEUED),)
    message = Message(b"1", id="taken", run_id="run", parent="task")
    launch.outgoing = (Outgoing(queue="shop.a.mark", message=message),)
    store.traffic.recorder.commit([launch])
    assert store.traffic.calls.get("task").outputs == len(CHAIN.steps)


def test_a_root_that_has_ended_keeps_its_status_and_gets_the_size_of_its_result(store):
    [last] = store.traffic.recorder.commit([launch_commit(pipeline(step()), 5)]).next_steps["root"]
    database = store._database
    database.run(lambda: database.execute("UPDATE call SET status = 'failed'"), Mode.WRITE)
    store.traffic.recorder.commit([success_commit(last)])
    root = store.traffic.calls.get("root")
    assert (root.status, root.size) == (CallStatus.FAILED, len('["a", 5]'))


def test_a_pattern_that_ends_twice_in_a_commit_counts_once(store):
    store.traffic.recorder.commit([launch_commit(CHAIN, 5)])
    rows = CanvasRows(store._database)
    ends = [PatternEnd("root", "run")] * 2
    store._database.run(lambda: rows.finish_calls(ends, NOON), Mode.WRITE)
    assert rows.finished == {"run": 1}

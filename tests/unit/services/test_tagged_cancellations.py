"""A cancellation by tag names the other work that it would end, and can be limited to the tagged calls."""

import pytest

from agentd.worker.call.sent_calls import Send, sent_calls
from agentd.worker.call.tags import sent_tags
from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.joining import JOINED_BY
from flowctl.model.calls.messages import PURGED, Failure, Payload
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import Tag
from flowctl.model.calls.values import Value
from flowctl.model.ids import RunId, alone, new_id
from flowctl.model.states import CallStatus
from flowctl.planning.descent import OF_TAGS, Descent, Wiring
from flowctl.services.calls import cancellations
from flowctl.services.control import Control
from flowctl.services.repairs import removed_failures, replays, retrying
from flowctl.services.repairs.giving_up import GiveUp
from flowctl.services.repairs.plans import carry_out, plan
from flowctl.services.repairs.retry_plans import Retry
from flowctl.services.repairs.selections import Listed
from flowctl.services.runs import found_runs, tagged_cancellations
from flowctl.services.runs.run_progress import RunProgress
from tests.support import stores
from tests.support.cancellation_keys import stored_keys
from tests.support.stores import NOON

QUEUES = {"store.save": "shop.store.save"}


@pytest.fixture
def me(control: Control) -> Control:
    stores.apply(control.store, stores.shop())
    return control.for_user("cli", "flowctl test")


def nightly(me: Control, *sends: Send) -> tuple[str, list[str]]:
    """Record a call whose function has sent others; return its run and their IDs."""
    run = new_id()
    found = sent_calls(stores.message(run, run_id=run), sends, "shop", QUEUES, NOON)
    done = Finished(
        call=stores.call(run, run_id=RunId(run), outputs=len(found)),
        sent=tuple(call for call, _ in found),
        outgoing=tuple(sent for _, sent in found),
    )
    me.store.tags.add(sent_tags(done), NOON)
    me.store.traffic.recorder.commit([done])
    return run, [sent.message.id for sent in done.outgoing]


def reminder(order: int, key: str = "") -> Send:
    return Send("store.save", key, 3600.0, "{}", tags=(f"order={order}",) if order else ())


def dropped(me: Control, run: str, ids: list[str]) -> set[str]:
    return stored_keys(me.store, [run, *map(alone, ids)])


def test_other_orders_end_only_by_force(me: Control) -> None:
    run, ids = nightly(me, reminder(11), reminder(12), reminder(13))
    with pytest.raises(Refused, match="also end order=11, order=13"):
        tagged_cancellations.cancel(me, ("order=12",))
    assert not dropped(me, run, ids)
    tagged_cancellations.cancel(me, ("order=12",), force=True)
    assert dropped(me, run, ids) == {run}


def test_a_run_of_one_order_ends_whole(me: Control) -> None:
    run, ids = nightly(me, reminder(12), reminder(0))
    tagged_cancellations.cancel(me, ("12",))
    assert dropped(me, run, ids) == {run}


def test_only_the_tagged_calls_and_their_descendants_end(me: Control) -> None:
    run, ids = nightly(me, reminder(11), reminder(12), reminder(12))
    child = stores.call(new_id(), run_id=run, parent=ids[1], status=CallStatus.QUEUED)
    parent = stores.call(ids[1], run_id=run, parent=run, outputs=2)
    output = stores.outgoing(new_id(), run_id=run, parent=ids[1])
    me.store.traffic.recorder.commit([Finished(call=parent, sent=(child,), outgoing=(output,))])
    (gone,) = tagged_cancellations.cancel(me, ("order=12",), only_tagged=True)
    assert dropped(me, run, [*ids, child.id]) == {alone(ids[2]), alone(child.id)}
    assert (gone.calls, gone.left) == (2, 1)


def test_a_key_names_one_call_also_when_it_is_used_again(me: Control) -> None:
    run, ids = nightly(me, reminder(0, "r-11"), reminder(0, "r-12"))
    with pytest.raises(Refused, match="1 call with another key"):
        tagged_cancellations.cancel(me, ("r-12",))
    tagged_cancellations.cancel(me, ("r-12",), only_tagged=True)
    assert dropped(me, run, ids) == {alone(ids[1])}
    _, (again,) = nightly(me, reminder(0, "r-11"), reminder(12, "r-12"))
    assert again not in ids
    assert nightly(me, reminder(0, "r-12"))[1] == []
    (gone,) = tagged_cancellations.cancel(me, ("order=12",), only_tagged=True)
    assert gone.only == (again,)


def test_tags_of_an_earlier_release_name_no_call(me: Control) -> None:
    run, ids = nightly(me, reminder(0))
    me.store.tags.add([(run, "order", "12", "", "shop", "parse.rows", "")], NOON)
    with pytest.raises(Refused, match="earlier release"):
        tagged_cancellations.cancel(me, ("12",), only_tagged=True)
    assert cancellations.cancel(me, ids[0]).id == ids[0]


def test_the_run_that_continues_a_joined_value_ends(me: Control) -> None:
    run, ids = nightly(me, reminder(0))
    value = new_id()
    payment = stores.call(value, run_id=value, status=CallStatus.JOINED)
    link = Event(id=0, at=NOON, kind="call", object=payment.id, action=JOINED_BY, note=run)
    me.store.traffic.recorder.commit([Finished(call=payment)])
    me.store.events.add([link])
    me.store.tags.add([(payment.id, "pay", "x", "", "shop", "parse.rows", payment.id)], NOON)
    tagged_cancellations.cancel(me, ("pay=x",))
    assert dropped(me, run, ids) == {run}


def test_other_work_of_the_continuing_run_ends_only_by_force(me: Control) -> None:
    run, ids = nightly(me, reminder(11), reminder(12))
    value = new_id()
    payment = stores.call(value, run_id=value, status=CallStatus.JOINED)
    me.store.traffic.recorder.commit([Finished(call=payment)])
    me.store.events.add(
        [Event(id=0, at=NOON, kind="call", object=value, action=JOINED_BY, note=ids[1])]
    )
    me.store.tags.add([(value, "pay", "x", "", "shop", "parse.rows", value)], NOON)
    with pytest.raises(Refused, match=f"also end 1 other call of run {run}"):
        tagged_cancellations.cancel(me, ("pay=x",))
    assert not dropped(me, run, ids)


def test_a_gather_belongs_to_its_generator_and_not_to_its_last_value() -> None:
    calls = [
        stores.call("split", socket="p.orders"),
        stores.call("last", parent="split", socket="p.price"),
        stores.call("list", parent="last", plug="all", status=CallStatus.RUNNING),
    ]
    descent = Descent(calls, Wiring(generators={"all": "p.orders"}))
    assert descent.followers(["last"], OF_TAGS) == {"last"}
    assert "list" in descent.followers(["split"], OF_TAGS)


def test_a_run_whose_failed_call_could_be_retried_is_cancelled(me: Control) -> None:
    run = new_id()
    me.store.traffic.recorder.commit(
        [stores.finished_commit(run, run_id=run, status=CallStatus.FAILED)]
    )
    me.store.tags.add([(run, "order", "12", "", "shop", "parse.rows", run)], NOON)
    tagged_cancellations.cancel(me, ("order=12",))
    assert dropped(me, run, []) == {run}


def test_a_purged_run_is_cancelled_because_undo_would_return_it(me: Control) -> None:
    run = new_id()
    purged = stores.call(
        run,
        run_id=run,
        status=CallStatus.CANCELLED,
        worker="",
        started_at=None,
        failure=Failure(type=PURGED, message=""),
    )
    me.store.traffic.recorder.commit([Finished(call=purged)])
    me.store.tags.add([(run, "order", "12", "", "shop", "parse.rows", run)], NOON)
    tagged_cancellations.cancel(me, ("order=12",))
    assert dropped(me, run, []) == {run}


def fail(me: Control, run: str, id_: str, **fields: str) -> Call:
    """Record that a sent call has failed without a dead letter."""
    done = stores.finished_commit(
        id_, run_id=run, parent=run, socket="store.save", status=CallStatus.FAILED, **fields
    )
    me.store.traffic.recorder.commit([done])
    return me.store.traffic.calls.get(id_)


def test_a_replay_has_only_the_tags_of_its_own_order(me: Control) -> None:
    run, ids = nightly(me, reminder(11), reminder(12))
    me.store.tags.add([(run, "shop", "ch", "", "shop", "parse.rows", run)], NOON)
    replayed = replays.replay(me, fail(me, run, ids[0]).id, Payload(b"1"))
    assert me.store.tags.of_run(replayed.run_id, 10) == [Tag("order", "11"), Tag("shop", "ch")]
    tagged_cancellations.cancel(me, ("order=12",), only_tagged=True)
    assert not dropped(me, replayed.run_id, [replayed.id])


def test_a_queued_retry_is_cancelled_also_after_errors_rm(me: Control) -> None:
    run, ids = nightly(me, reminder(11), reminder(12))
    failed = fail(me, run, ids[0])
    (retry,) = retrying.retry(me, [failed], Payload(b"1"))
    removed_failures.remove(me, [failed])
    tagged_cancellations.cancel(me, ("order=11",), only_tagged=True)
    assert dropped(me, run, [retry.id, ids[1]]) == {alone(retry.id)}


def test_a_run_with_a_queued_retry_has_not_ended(me: Control) -> None:
    run, ids = nightly(me, reminder(11))
    (retry,) = retrying.retry(me, [fail(me, run, ids[0])], Payload(b"1"))
    progress = RunProgress(me, run)
    assert progress.check().sentence == "1 call not started"
    (found,) = found_runs.find(me, ("order=11",)).rows
    assert [place.status for place in found.places] == [RunStatus.QUEUED]
    done = stores.finished_commit(retry.id, run_id=run, parent=run, replays=ids[0])
    me.store.traffic.recorder.commit([done])
    assert progress.check().sentence == f"run {run} is done"


def test_a_replay_is_not_cancelled_by_the_tag_of_another_call(me: Control) -> None:
    run, ids = nightly(me, reminder(0), reminder(12))
    replayed = replays.replay(me, fail(me, run, ids[0]).id, Payload(b"1"))
    tagged_cancellations.cancel(me, ("order=12",), only_tagged=True)
    assert dropped(me, replayed.run_id, [replayed.id, ids[1]]) == {alone(ids[1])}


def test_a_removed_failure_stays_in_the_record_of_its_run(me: Control) -> None:
    run, ids = nightly(me, reminder(11))
    assert removed_failures.remove(me, [fail(me, run, ids[0])]) == 1
    assert RunProgress(me, run).check().sentence == f"run {run} is over: 1 call cancelled"


def test_failures_of_other_orders_are_not_removed_by_a_tag(me: Control) -> None:
    run, ids = nightly(me, reminder(11), reminder(12), reminder(13))
    failed = [fail(me, run, id_) for id_ in ids[:2]]
    tagged = CallFilter(tags=("order=11",))
    assert plan(me, GiveUp(Listed(failed[:1], tagged))).refusals == []
    with pytest.raises(Refused, match=r"also end the failures of order=12$"):
        carry_out(me, plan(me, GiveUp(Listed(failed, tagged))))


def test_the_key_of_a_removed_failure_can_be_used_again_and_again(me: Control) -> None:
    for _ in range(3):
        run, (call,) = nightly(me, reminder(0, "r-11"))
        assert nightly(me, reminder(0, "r-11"))[1] == []
        removed_failures.remove(me, [fail(me, run, call)])


def test_a_call_is_not_repeated_with_a_link_that_its_record_lacks(me: Control) -> None:
    commits = []
    for id_, body in (("a" * 32, b'"/approve"'), ("b" * 32, b'"/approve/fca_***"')):
        commit = stores.finished_commit(id_, run_id=id_, status=CallStatus.FAILED)
        commit.given = keep(Value(body))
        commits.append(commit)
    me.store.traffic.recorder.commit(commits)
    plain, hidden = (me.store.traffic.calls.get(commit.call.id) for commit in commits)

    planned = plan(me, Retry(Listed([plain, hidden], CallFilter())))
    assert (planned.calls, planned.skipped[0].calls) == ([plain], [hidden])
    with pytest.raises(Refused, match="link of an approval, which is not on record"):
        retrying.retry(me, [hidden], named=True)
    assert retrying.retry(me, [hidden], Payload(b'"/approve"'), named=True)


def test_a_key_is_free_once_the_failed_retry_of_its_call_is_removed(me: Control) -> None:
    run, (call,) = nightly(me, reminder(0, "r-11"))
    first = fail(me, run, call)
    (retry,) = retrying.retry(me, [first], Payload(b"1"))
    removed_failures.remove(me, [first])
    assert nightly(me, reminder(0, "r-11"))[1] == []
    removed_failures.remove(me, [fail(me, run, retry.id, replays=call)])
    assert len(nightly(me, reminder(0, "r-11"))[1]) == 1

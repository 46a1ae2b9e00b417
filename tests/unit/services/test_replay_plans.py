"""Replays of everything that a version ran: what followed, what is skipped, and that nothing runs twice."""

from datetime import timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import ARGUMENTS, StoredInput, keep
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.calls.replay_plans import Reached, ReplayPlan, Skip, repeat_id
from flowctl.model.calls.tags import Tag
from flowctl.model.calls.values import Value
from flowctl.model.networks.flow import Join, PlugSpec
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.replay_plans import plan_text
from flowctl.portable.tasks.derived_ids import sent_id
from flowctl.services.calls import publishing
from flowctl.services.control import Control
from flowctl.services.networks import renaming
from flowctl.services.queues import queues
from flowctl.services.records.call_selectors import selecting
from flowctl.services.repairs import failed_calls, plans, replay_plans, replay_sending, replays
from flowctl.services.repairs.replaying import Replay
from tests.support import stores
from tests.support.replays import replay
from tests.support.stores import NOON, apply, call, message, shop

FAILED = {"status": CallStatus.FAILED, "failure": Failure(type="KeyError", message="pot")}


@pytest.fixture
def control(control: Control) -> Control:
    apply(control.store, shop())
    return control.for_user("cli", "flowctl test")


def record(control: Control, id_: str, run: str = "", **fields: Any) -> None:
    given = fields.pop("given", keep(Value(f'"{id_}"'.encode())))
    made = call(id_, **{"run_id": run or id_, "version": 7} | fields)
    control.store.traffic.recorder.commit([Finished(call=made, given=given)])


def plan(control: Control, ran_by: str = "shop/parse@7", tag: str = "") -> ReplayPlan:
    return replay_plans.plan(control, selecting(control, CallFilter(), tag, ran_by))


def chosen(planned: ReplayPlan) -> list[str]:
    return [found.id for found in planned.calls]


def test_the_plan_counts_what_followed_and_names_what_cannot_be_repeated(control: Control) -> None:
    for run in ("a", "b"):
        record(control, run)
        record(control, f"{run}1", run, parent=run, socket="store.save", version=1)
    record(control, "a2", "a", parent="a1", network="mail", socket="out.send", **FAILED)
    record(control, "a3", "a", parent="a1")
    record(control, "other", version=6)
    record(control, "large", given=StoredInput())
    record(control, "slow", status=CallStatus.RUNNING, finished_at=None)
    record(control, "gone", socket="parse.former")
    record(control, "stopped", status=CallStatus.CANCELLED)
    planned = plan(control)
    assert chosen(planned) == ["a", "b"]
    assert planned.skipped == {
        Skip.FOLLOWS: ["a3"], Skip.NO_INPUT: ["large"], Skip.UNFINISHED: ["slow"],
        Skip.REMOVED: ["gone"], Skip.CANCELLED: ["stopped"],
    }  # fmt: skip
    assert planned.reached == {
        "shop/store.save": Reached(2, 2),
        "mail/out.send": Reached(1, 1, failed=1),
        "shop/parse.rows": Reached(1, 1),
    }
    assert "1 call (large): the input is not recorded" in plan_text(planned)


def test_a_repeated_or_interrupted_replay_runs_each_call_once(control: Control) -> None:
    record(control, "a")
    record(control, "handled", **FAILED)
    planned = plan(control)
    for _ in range(2):  # as by two commands at once
        replay_sending.carry_out(control, planned)
    sent = queues.all_messages(control, "shop.parse.rows")
    assert {(item.id, item.run_id, item.body, item.keyed) for item in sent} == {
        (repeat_id("a"), repeat_id("a"), b'"a"', True),
        (repeat_id("handled"), "handled", b'"handled"', True),
    }
    assert plan(control).skipped == {Skip.REPEATED: ["a", "handled"]}


def test_a_replay_that_the_faulty_version_ran_is_repeated_once_that_is_replaced(
    control: Control,
) -> None:
    for version, expected in ((1, []), (7, [repeat_id("a7")])):
        first = f"a{version}"
        record(control, first, version=version)
        replay_sending.carry_out(control, plan(control, f"shop/parse@{version}"))
        record(control, repeat_id(first), replays=first, version=version)
        planned = plan(control, f"shop/parse@{version}")
        assert chosen(planned) == expected
        assert ("only after it is replaced" in plan_text(planned)) == (not expected)


def test_what_follows_from_an_earlier_replay_is_not_repeated(control: Control) -> None:
    record(control, "a")
    record(control, "a1", "a", parent="a", socket="store.save")
    replays.replay(control, "a")
    assert plan(control, "shop/store@7").skipped == {Skip.REPEATED: ["a1"]}


def test_a_failed_call_returns_from_its_dead_letter(control: Control) -> None:
    record(control, "a", given=StoredInput(), **FAILED)
    queues.ensure(control, ["shop.parse.rows.dead"])
    letter = message("a", run_id="a", reason="KeyError: pot")
    stores.enqueue(control, [Outgoing(queue="shop.parse.rows.dead", message=letter)])
    assert [found.id for found in replay_sending.carry_out(control, plan(control))] == ["a"]
    assert queues.all_messages(control, "shop.parse.rows.dead") == []
    assert plan(control).skipped == {Skip.UNFINISHED: ["a"]}


def joined_run(control: Control, join: Join, other_version: int = 1) -> None:
    """Record a run in which `a`, of version 7, and `b` fill the arguments of `store.save`."""
    parse, store = shop().processors
    store = replace(store, sockets=(replace(store.sockets[0], join=join),))
    plugs = tuple(
        PlugSpec(source=f"parse.{socket}", target="store.save", argument=name)
        for socket, name in (("rows", "a"), ("tick", "b"))
    )
    apply(control.store, shop(processors=(parse, store), plugs=plugs))
    record(control, "a", "run")
    record(control, "b", "run", socket="parse.tick", version=other_version)
    value = {"socket": "store.save", "status": CallStatus.JOINED, "started_at": None}
    record(control, "v1", "run", parent="a", argument="a", **value)
    given = keep(Value(b'{"a":1,"b":[2]}', ARGUMENTS))
    record(control, "v2", "run", parent="b", argument="b", socket="store.save", given=given)
    record(control, "mail", "run", parent="v2", socket="out.send")


def test_a_join_by_run_gets_its_other_values_again(control: Control) -> None:
    joined_run(control, Join(by_run=True))
    planned = plan(control)
    assert ([*planned.reached], planned.joins) == (["shop/store.save", "shop/out.send"], {})
    (repeat,) = replay_sending.carry_out(control, planned)
    (value,) = queues.all_messages(control, planned.join_values["a"][0].plug.queue)
    assert (value.run_id, value.argument, value.body) == (repeat.run_id, "b", b"[2]")


def test_a_named_call_gets_the_other_values_of_its_join_too(control: Control) -> None:
    joined_run(control, Join(by_run=True))
    queue = plan(control).join_values["a"][0].plug.queue
    (repeat,) = replay(control, "a")
    (value,) = queues.all_messages(control, queue)
    assert (value.run_id, value.argument, value.body) == (repeat.run_id, "b", b"[2]")


def test_a_join_across_runs_is_not_put_out_of_step(control: Control) -> None:
    joined_run(control, Join())
    assert plan(control).skipped == {Skip.JOIN: ["a"]}
    with pytest.raises(Refused, match="would pair the new result"):
        replay(control, "a")


def test_a_faulty_value_is_not_sent_to_a_join_again(control: Control) -> None:
    joined_run(control, Join(by_run=True), other_version=7)
    planned = plan(control)
    assert (chosen(planned), planned.skipped) == ([], {Skip.INCOMPLETE: ["a", "b"]})
    assert "a gather or join would not run again" in plan_text(planned)


@pytest.mark.parametrize(("other_version", "repeated"), [(1, []), (7, ["a", "b"])])
def test_a_join_by_a_field_needs_the_replays_of_all_its_values(
    control: Control, other_version: int, repeated: list[str]
) -> None:
    joined_run(control, Join(field="order"), other_version)
    planned = plan(control)
    assert chosen(planned) == repeated
    assert planned.skipped == ({} if repeated else {Skip.INCOMPLETE: ["a"]})

    named = plans.plan(control, Replay(["a"]))
    assert "waits in a join until the other values are sent again" in named.warning


def test_later_steps_of_a_canvas_follow_but_would_not_run(control: Control) -> None:
    later = NOON + timedelta(seconds=1)
    record(control, "c", socket="pipeline", version=0)
    record(control, "c0", "c", parent="c", socket="store.save")
    record(control, "c1", "c", parent="c", finished_at=later)
    record(control, "c2", "c", parent="c", socket="out.print", sent_at=later)
    planned = plan(control)
    assert ([*planned.reached], planned.skipped) == (["shop/out.print"], {Skip.CANVAS: ["c1"]})


def test_a_tag_repeats_its_run_from_the_beginning_once(control: Control) -> None:
    record(control, "a")
    record(control, "a1", "a", parent="a", socket="store.save")
    record(control, "b")
    control.store.tags.add([("a", "order", "4711", "", "shop", "parse.rows", "a")], NOON)
    (repeat,) = replay_sending.carry_out(control, plan(control, "", "4711"))
    record(control, repeat.id, replays="a")
    again = plan(control, "", "order=4711")
    assert (again.runs, chosen(again)) == (2, [])


def test_a_replay_that_is_interrupted_after_a_send_has_its_tags(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    record(control, "a")
    control.store.tags.add([("a", "order", "4711", "", "shop", "parse.rows", "a")], NOON)
    publish = publishing.publish_stored

    def interrupted(*arguments: Any) -> None:
        publish(*arguments)
        raise KeyboardInterrupt

    monkeypatch.setattr(publishing, "publish_stored", interrupted)
    with pytest.raises(KeyboardInterrupt):
        replay_sending.carry_out(control, plan(control))
    assert control.store.tags.of_run(repeat_id("a"), 10) == [Tag("order", "4711")]


def test_the_plan_names_followers_that_do_not_run_again_or_still_run(control: Control) -> None:
    first = "0" * 32
    keyed, plain, delayed = (sent_id(first, n, "q", key) for n, key in enumerate(("k", "", "")))
    record(control, first)
    for id_ in (keyed, plain):
        record(control, id_, first, parent=first)
    record(control, delayed, first, parent=first, status=CallStatus.QUEUED, version=0)
    with_key, unfinished = plan(control).warnings
    assert with_key.startswith(f"1 call that followed ({keyed[:12]}): sent with a key")
    assert unfinished.startswith(f"1 call that followed ({delayed[:12]}): not ended yet")


def test_a_version_has_its_calls_after_a_renaming(control: Control) -> None:
    record(control, "a")
    renaming.rename_processor(control, "shop/parse", "read")
    renaming.rename_network(control, "shop", "mall")
    for name in ("shop/parse@7", "mall/read@7", "read@7", "mall@7"):
        assert chosen(plan(control, name)) == ["a"]
    replay_sending.carry_out(control, plan(control))
    assert len(queues.all_messages(control, "mall.read.rows")) == 1


def test_a_version_without_calls_names_those_with_some(control: Control) -> None:
    record(control, "a")
    with pytest.raises(NotFound, match="@8 ran no such call") as raised:
        plan(control, "shop/parse@8")
    assert "have @7" in raised.value.remedy
    for text in ("shop/parse", "shop/parse@0", "@7", "shop@" + "9" * 30, "shop@²"):
        with pytest.raises(InvalidInput, match="invalid version"):
            plan(control, text)


def test_dead_letters_without_a_record_have_no_version(control: Control) -> None:
    queues.ensure(control, ["shop.parse.rows.dead"])
    stores.enqueue(control, [Outgoing(queue="shop.parse.rows.dead", message=message("a"))])
    every = failed_calls.Choice()
    assert len(failed_calls.unrecorded(control, every)) == 1
    for which in (CallFilter(version=7), CallFilter(tags=("4711",))):
        assert failed_calls.unrecorded(control, replace(every, filter=which)) == []

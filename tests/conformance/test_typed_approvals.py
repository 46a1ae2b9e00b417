"""An approval of an app lists and decides its calls, in both databases."""

import asyncio
from collections.abc import Iterator
from datetime import timedelta
from decimal import Decimal

import pytest

from flowctl import App, CallFailed, LocalFlow
from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.ids import new_id
from flowctl.state.store import Store
from tests.apps.scoped_app import PLANS, entry, flow, review

__all__ = ["flow"]

app = App("refunds")
refund = app.approval("refund", Decimal, timeout="2d", with_approver=True)
discount = app.approval("discount", Decimal)


@pytest.fixture
def local() -> Iterator[LocalFlow]:
    with LocalFlow() as opened:
        yield opened
        opened.failures()


def test_values_are_listed_by_tag_and_run(flow: LocalFlow) -> None:
    PLANS["first"] = lambda: review.map(["a", "b"])
    PLANS["second"] = lambda: review.s("c")
    first = entry.options(tags={"tenant": "acme"}).send("first")
    second = entry.options(tags={"tenant": "zeta"}).send("second")
    listed = review.pending()
    assert [call.value for call in listed][2:] == ["c"]
    assert [call.run_id for call in listed] == [first.id, first.id, second.id]
    assert review.pending(tags={"tenant": "zeta"}, limit=1) == listed[2:]
    assert review.pending(run_id=first.id) == listed[:2]
    assert review.pending(tags=["tenant=zeta"], run_id=first.id) == []
    assert listed[2].tags == ("tenant=zeta",)
    flow.pause()  # the decided call stays held, and takes no place in the list
    review.approve(listed[0].id)
    assert review.pending(limit=1) == listed[1:2]


def test_the_record_names_the_person_and_the_history_the_account(
    flow: LocalFlow, store: Store
) -> None:
    handle = refund.s(Decimal("9.50")).send()
    (waiting,) = refund.pending()
    assert (waiting.value, waiting.expires_at - waiting.since) == (Decimal("9.50"), timedelta(2))
    refund.approve(waiting.id, by=" Ana\nLee ", comment="broken cup")
    (entered,) = [row for row in store.dump()["journal"] if "for Ana Lee" in str(row)]
    account = flow._control.for_user("python").who
    assert account in str(entered)
    assert "via" not in str(entered)
    approved = handle.result()
    assert (approved.by, approved.comment) == (f"Ana Lee (via {account})", "broken cup")
    with pytest.raises(Refused, match=r"approved by Ana Lee \(via"):
        refund.reject(waiting.id, by="Bob")


def test_a_rejection_from_an_event_loop(local: LocalFlow) -> None:
    async def reject() -> None:
        (waiting,) = await refund.apending()
        await refund.areject(waiting.id, by="Ana", comment="too late")

    handle = refund.s(Decimal(1)).send()
    asyncio.run(reject())
    with pytest.raises(CallFailed, match=r"by Ana \(via .+\): too late"):
        handle.result()


def test_wrong_decisions_change_nothing(local: LocalFlow) -> None:
    handle = (discount.s(Decimal(1)) | refund).send()
    (waiting,) = discount.pending()
    for call_id in (waiting.id, handle.id, new_id(), ""):
        with pytest.raises(NotFound, match="so nothing was decided"):
            refund.approve(call_id, by="Ana")
    for call_id in (handle.id, waiting.id[:12]):
        with pytest.raises(NotFound):
            discount.approve(call_id)
    for name in ("", " ", "x" * 81):
        with pytest.raises(InvalidInput, match="`by` must be a name"):
            discount.approve(waiting.id, by=name)
    with pytest.raises(InvalidInput, match="invalid limit"):
        discount.pending(limit=0)
    assert discount.pending() == [waiting]
    discount.approve(waiting.id)
    assert len(refund.pending()) == 1  # the early decision was not kept


def test_a_value_of_another_type_does_not_hide_the_others(local: LocalFlow) -> None:
    local.load(app)
    wrong = local.send("approvals.discount", ["no number"])
    discount.s(Decimal(2)).send()
    with pytest.warns(UserWarning, match=f"call {wrong.id} is not listed"):
        assert [call.value for call in discount.pending()] == [2]

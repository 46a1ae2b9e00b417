"""What type checkers infer for summaries of runs and for decisions; each ignore must be needed."""

# pyright: strict, reportUnnecessaryTypeIgnoreComment=true
from datetime import datetime
from decimal import Decimal
from typing import assert_type

from flowctl import App, PendingApproval, RunSummary

app = App("shop")
review = app.approval("review", Decimal, with_approver=True)


@app.task
def invoice(order: int) -> Decimal:
    return Decimal(order)


async def follow() -> None:
    handle = invoice.map([1, 2]).send()
    summary = handle.run_summary()
    assert_type(summary, RunSummary)
    assert_type(await handle.arun_summary(), RunSummary)
    assert_type(summary.parts_of(invoice).done, int)
    assert_type(summary.parts_of(review).total, int)

    summary.parts_of("invoice")  # type: ignore[arg-type]


async def decide() -> None:
    assert_type(review.pending(tags={"order": 1}), list[PendingApproval[Decimal]])
    (waiting,) = await review.apending(tags=["order=1"], run_id="id", limit=1)
    assert_type(waiting.value, Decimal)
    assert_type(waiting.expires_at, datetime | None)
    review.approve(waiting.id, by="Ana", comment="fine")
    await review.areject(waiting.id)

    review.approve(waiting)  # type: ignore[arg-type]
    review.reject(waiting.id, "Ana")  # type: ignore[call-arg]

"""The HTTP interface of the shop: `uvicorn webshop.web:api`."""

from fastapi import FastAPI, HTTPException
from flowctl import CallFailed, TimedOut

from webshop.models import Order, Receipt
from webshop.tasks import checkout

api = FastAPI(title="Web shop")


@api.post("/orders", status_code=202)
async def place_order(order: Order) -> dict[str, str]:
    """Accept an order. A repeated request returns the same address, and is not charged again."""
    handle = await checkout.options(key=str(order.id)).asend(order)
    return {"receipt": f"/receipts/{handle.id}"}


@api.get("/receipts/{call_id}")
async def read_receipt(call_id: str) -> Receipt:
    """Return the receipt of an order; wait up to ten seconds for its payment."""
    handle = checkout.handle(call_id)
    if await handle.astatus() == "unknown":
        raise HTTPException(404, "no such order")
    try:
        return await handle.aresult(timeout=10)
    except TimedOut:
        raise HTTPException(503, "the payment is pending", {"Retry-After": "5"}) from None
    except CallFailed:
        raise HTTPException(402, "the payment failed") from None

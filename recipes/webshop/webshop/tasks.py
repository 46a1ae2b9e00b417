"""The background work of the shop: `flowctl apply webshop.tasks:app`."""

import logging
import os
from datetime import date, timedelta

from flowctl import App, Context, Fail

from webshop import bank
from webshop.models import Order, Receipt

log = logging.getLogger(__name__)
app = App("webshop", concurrency=2, timeout="30s")


@app.task(retry={"max": 5, "backoff": "1s", "on": [ConnectionError]})
def checkout(order: Order) -> Receipt:
    """Take the payment for an order, and confirm it."""
    total = order.total()
    # A call may run again after a crash; with the key, the bank charges once.
    if not bank.charge(order.card, total, idempotency_key=order.id):
        raise Fail("the card was declined")
    # Both messages are sent once, and only if this call succeeds.
    mail.send(order.email, f"Thank you. We have received {total} EUR.")
    mail.options(delay=timedelta(days=7)).send(order.email, "How do you like your order?")
    return Receipt(order.id, total)


@app.task(retry=3, rate="10/s")
def mail(to: str, text: str) -> None:
    """Write to a customer, or in a copy to its tester; this example only logs the text."""
    log.info("mail to %s: %s", os.environ.get("MAIL_TO", to), text)


@app.task(context=True, cron="0 3 * * *", retry=3)
def close_day(context: Context) -> date:
    """Have the payments of the previous day paid out."""
    # The due time is also right for a run that is late, retried or backfilled.
    day = (context.due_at.date() if context.due_at else date.today()) - timedelta(days=1)
    bank.pay_out(day)
    return day

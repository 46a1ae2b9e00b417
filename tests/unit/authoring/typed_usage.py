"""What type checkers infer for tasks; each ignore must be needed."""

# pyright: strict, reportUnnecessaryTypeIgnoreComment=true
from datetime import timedelta
from decimal import Decimal
from typing import Any, assert_type

from flowctl import App, Context, Flow, Handle

app = App("shop", concurrency=2, env={"A": "b"})


@app.task(retry=3, timeout="30s")
def invoice(order: int, vat: Decimal = Decimal("0.19"), key: bool = False) -> Decimal:
    return order * vat


@app.task
async def mail(to: str) -> int:
    return len(to)


@app.task(context=True)
def report(context: Context, pages: int) -> str:
    return context.socket * pages


@app.task(context=True, processor="slow")
async def crawl(context: Context, *, url: str) -> list[str]:
    return [context.socket, url]


async def use(flow: Flow) -> None:
    assert_type(invoice(1), Decimal)
    assert_type(invoice.send(1, vat=Decimal(1)), Handle[Decimal])
    assert_type(invoice.options(delay=timedelta(hours=1), key="k").call(1, key=True), Decimal)
    assert_type(invoice.handle("id").result(), Decimal)
    assert_type(await mail("a"), int)
    assert_type(mail.call("a"), int)
    assert_type(await (await mail.asend("a")).aresult(), int)
    assert_type(report.call(1), str)
    assert_type(await crawl.acall(url="a"), list[str])
    assert_type(flow.handle("id").result(), Any)
    app.plug(invoice, mail, on="error")
    app.processor("both", type="pipeline", steps=[invoice, mail])

    invoice.send()  # type: ignore[call-arg]
    invoice.send("1")  # type: ignore[arg-type]
    invoice.options(key="k").send(1, delay=1)  # type: ignore[call-arg]
    await crawl.acall(url=1)  # type: ignore[arg-type]
    app.task(retry="3")  # type: ignore[call-overload]
    App("shop", concurency=2)  # type: ignore[call-arg]

"""The features of the Python client."""

import asyncio
import decimal
import os
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from statistics import median
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pydantic

from flowctl import FileCopy
from tests.bench.breadth.sites import Row, Site, own_cost, wait

SINGLE, MANY = range(100), range(2000)


def single_calls(site: Site) -> Iterator[Row]:
    """One call after another."""
    shop = site.shop

    async def in_turn() -> None:
        for n in SINGLE:
            await shop.bare.acall(n)

    yield Row("acall", site.cost(lambda: asyncio.run(in_turn()), len(SINGLE)), *site.call)
    for feature, act in {
        "send, then result": lambda n: shop.bare.send(n).result(),
        "call with a key": lambda n: shop.bare.options(key=f"single{n}").call(n),
        "call with a tag": shop.tagged.call,
        "call with a limit": shop.limited.call,
        "call with a secret argument": lambda n: shop.logs_in.call("ann", f"secret-{n:08}"),
        "chain of two": lambda n: (shop.bare.s(n) | shop.bare).call(),
    }.items():
        yield Row(feature, site.each(act, SINGLE), *site.call)


def many_calls(site: Site) -> Iterator[Row]:
    """Many calls at once."""
    shop = site.shop
    keyed = shop.bare.options(key="list")

    async def gather(method: Any) -> list[Any]:
        return await asyncio.gather(*map(method, MANY))

    for feature, act in {
        "acall at once": lambda: asyncio.run(gather(shop.bare.acall)),
        "asend at once": lambda: wait(asyncio.run(gather(shop.bare.asend))),
        "send_many and all results": lambda: [one.result() for one in shop.bare.send_many(MANY)],
        "keyed list": lambda: wait(keyed.send_many(MANY)),
        "keyed list, repeated": lambda: (keyed.send_many(MANY), shop.bare.call(0)),
        "backlog with tags": lambda: wait(shop.tagged.send_many(MANY)),
        "map in a task": lambda: shop.fans.call(len(MANY)),
        "values of a stream": lambda: sum(shop.streamed.stream(len(MANY))),
    }.items():
        yield Row(feature, site.cost(act, len(MANY)), *site.backlog)


def events(site: Site) -> Iterator[Row]:
    """Runs that wait."""
    shop = site.shop
    handles = shop.awaits.send_many(SINGLE)
    shop.bare.call(0)

    def pay() -> None:
        for order in SINGLE:
            shop.paid.send(shop.Payment(order))
        wait(handles)

    yield Row("event that ends a wait", site.cost(pay, len(SINGLE)), *site.send)


def queued_calls(site: Site) -> Iterator[Row]:
    """The last calls of a long queue."""
    task = site.shop.bare
    yardstick = site.call
    site.flowctl("pause", "shop/tasks", "--wait")
    handles = task.send_many(range(5000))

    for feature, act in {
        "status of a queued call, by ID": lambda handle: task.handle(handle.id).status,
        "run_summary of a queued call, by ID": lambda handle: task.handle(handle.id).run_summary(),
        "cancel of a queued call": lambda handle: handle.cancel(),
    }.items():
        yield Row(feature, site.each(act, handles[-10:]), *yardstick)

    site.flowctl("resume", "shop/tasks")
    wait(handles[:-10])


def lists(site: Site) -> Iterator[Row]:
    """Lists as argument and result; the library writes and reads them twice."""
    shop = site.shop
    now = datetime.now(UTC)
    zoned = now.astimezone(ZoneInfo("Europe/Zurich"))

    def fields(n: int) -> dict[str, Any]:
        return {"id": n, "name": f"item {n}", "price": n / 4, "tags": ["a", "b"]}

    def booking(at: datetime, n: int) -> Any:
        return shop.Booking(n, at, decimal.Decimal(n))

    for name, task, hint, make in (
        ("dicts", shop.of_dicts, dict[str, Any], fields),
        ("dicts with a tuple", shop.of_dicts, dict[str, Any], lambda n: fields(n) | {"at": (1, 2)}),
        ("dataclasses", shop.of_items, shop.Item, lambda n: shop.Item(**fields(n))),
        ("dataclasses with times", shop.of_bookings, shop.Booking, partial(booking, now)),
        ("dataclasses with time zones", shop.of_bookings, shop.Booking, partial(booking, zoned)),
        ("models", shop.of_models, shop.Model, lambda n: shop.Model(**fields(n))),
    ):
        value = list(map(make, range(30_000)))
        task.call(value[:100])
        yield Row(f"100 {name} and back", site.each(task.call, [value[:100]] * 30), *site.call)

        ours = site.cost(partial(task.call, value))
        yield Row(f"30,000 {name} and back", ours, *_library(hint, value))


def _library(hint: Any, value: list[Any]) -> tuple[str, float]:
    adapter = pydantic.TypeAdapter(list[hint])
    is_model = isinstance(value[0], pydantic.BaseModel)

    def there_and_back() -> None:
        for _ in range(2):
            if is_model:
                adapter.validate_json(adapter.dump_json(value))
            else:
                msgspec.json.decode(msgspec.json.encode(value), type=list[hint])

    return "pydantic" if is_model else "msgspec", median(own_cost(there_and_back) for _ in range(3))


def large_bytes(site: Site) -> Iterator[Row]:
    """Bytes as an argument."""
    path = site.home / "value"

    def as_file(data: bytes) -> None:
        path.write_bytes(data)
        site.shop.takes_file.call(FileCopy(path))

    for megabytes in (0.5, 10):
        values = [os.urandom(int(megabytes * 1e6)) for _ in range(3)]
        ours = site.each(site.shop.takes_bytes.call, values)
        yield Row(f"{megabytes} MB of bytes", ours, "a FileCopy", site.each(as_file, values))


CASES = (single_calls, many_calls, events, queued_calls, lists, large_bytes)

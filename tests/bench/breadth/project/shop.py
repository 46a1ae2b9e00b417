"""An app with a task for each feature."""

import dataclasses
import datetime
import decimal
import logging
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pydantic

from flowctl import App, Composition, FileCopy

app = App("shop", concurrency=2)


@dataclasses.dataclass
class Item:
    id: int
    name: str
    price: float
    tags: list[str]


@dataclasses.dataclass
class Booking:
    id: int
    at: datetime.datetime
    total: decimal.Decimal


class Model(pydantic.BaseModel):
    id: int
    name: str
    price: float
    tags: list[str]
    note: str = ""


@dataclasses.dataclass
class Payment:
    order: int


paid = app.event("paid", Payment, by="order")


@app.task
def bare(n: int) -> int:
    return n


@app.task
def logs_in(user: str, password: str) -> int:
    print("logging in", user)
    return len(password)


@app.task(tags={"order": "n"})
def tagged(n: int) -> int:
    return n


@app.task(limit={"by": "customer", "concurrency": 1})
def limited(customer: int) -> int:
    return customer


@app.task(stream=True)
def streamed(count: int) -> Iterator[int]:
    yield from range(count)


@app.task(webhook=True)
def hook(body: dict[str, Any]) -> int:
    return len(body)


@app.task
def awaits(order: int) -> Composition[Payment]:
    return paid.wait(order)


@app.task
def fans(count: int) -> Composition[list[int]]:
    return bare.map(range(count))


@app.task
def reads(name: str) -> int:
    return len(Path(os.environ["FLOWCTL_FILES"], name).read_text())


@app.task
def creates(name: str) -> None:
    Path(os.environ["FLOWCTL_FILES"], name).touch()


@app.task
def writes_log(count: int) -> None:
    for row in range(count):
        logging.getLogger("shop").warning("row %d of the import is done", row)


@app.task
def takes_bytes(value: bytes) -> int:
    return len(value)


@app.task
def takes_file(value: FileCopy) -> int:
    return value.stat().st_size


@app.task
def of_items(value: list[Item]) -> list[Item]:
    return value


@app.task
def of_bookings(value: list[Booking]) -> list[Booking]:
    return value


@app.task
def of_models(value: list[Model]) -> list[Model]:
    return value


@app.task
def of_dicts(value: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return value

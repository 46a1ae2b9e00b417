"""Tasks that fail, and handlers for them."""

from dataclasses import dataclass
from typing import Any, NoReturn

from flowctl import App, Composition, Failure

app = App("handling")
review = app.approval("review", int)


@dataclass
class Page:
    """Its fields are some of those of a failure."""

    type: str
    message: str


@app.task
def half(number: int) -> int:
    if number % 2:
        raise ValueError(f"{number} is odd")
    return number // 2


@app.task
def page(number: int) -> Page:
    return Page("page", str(half(number)))


@app.task
def row(number: int) -> dict[str, Any]:
    return {"type": "row", "message": str(half(number)), "call_id": ""}


@app.task
def untyped(number):
    return half(number)


@app.task
def note(text: str) -> str:
    return text


@app.task
def explain(failure: Failure, prefix: str = "") -> str:
    return f"{prefix}{failure.task}: {failure.type}"


@app.task
def finish(failure: Failure | None) -> str:
    return failure.type if failure else "done"


@app.task(retry=3)
def undo(failure: Failure) -> NoReturn:
    note.send("undone")
    raise failure


@app.task
async def undo_async(failure: Failure) -> NoReturn:
    note.send("undone")
    raise failure


@app.task(batch={"size": 4})
def undo_batch(failure: list[Failure]) -> list[Exception]:
    return list(failure)


@app.task(batch={"size": 4})
def raise_batch(failure: list[Failure]) -> list[None]:
    raise failure[0]


@app.task(retry=3)
def give_up(failure: Failure) -> NoReturn:
    note.send("lost")
    raise Failure("hopeless", failure.message)


@app.task(retry=3)
def refuse(kind: str) -> NoReturn:
    raise Failure(kind, "not today", details={"code": 51})


@app.task(batch={"size": 4})
def echo(outcome: list[int | Failure]) -> list[int | Failure]:
    return outcome


@app.task
def halve_all(numbers: list[int]) -> Composition[list[int | Failure]]:
    return half.map(numbers, on_failure="keep")


@app.task
def count_failures(outcomes: list[dict[str, Any] | Failure]) -> int:
    return sum(isinstance(outcome, Failure) for outcome in outcomes)


@app.task
def halve_later(number: int) -> Composition[int]:
    return (half.options(delay="1h") | half).s(number).options(deadline="2h", priority="low")


@app.task
def tagged() -> Composition[int]:
    return half.s(2).options(tags={"order": 1})


@app.task
def plugged(number: int) -> int:
    return half(number)


app.plug(plugged, explain, on="error")

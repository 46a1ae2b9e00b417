"""What arrives in a `LocalFlow`: unset fields, files, and deliveries to webhooks."""

import gc
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import InitVar, dataclass
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, TextIO
from uuid import UUID, uuid4

import numpy as np
import pydantic
import pydantic.v1
import pytest

from flowctl import App, FileCopy, LocalFlow, Route, parallel
from flowctl.errors import InvalidArguments, InvalidInput
from flowctl.portable.converters.conversion import converter

app = App("arrivals")


class Home(pydantic.BaseModel, extra="forbid"):
    city: str = "Rome"
    zip_code: str | None = pydantic.Field(default=None, alias="zip")


class Patch(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    name: str | None = None
    email: str | None = None
    homes: list[Home] = []


@app.task
def forward(patch: Patch) -> Patch:
    return patch


@app.task
def changes(patch: Patch) -> dict[str, Any]:
    return patch.model_dump(exclude_unset=True)


@app.task
def keys(patch) -> list[list[str]]:  # type: ignore[no-untyped-def]
    return [list(patch), list(patch["homes"][0])]


app.plug(forward, changes)
app.plug(forward, keys)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["Ann", "A" * 2**21], ids=["small", "stored"])
def test_unset_fields_stay_unset_and_other_readers_get_all_fields(name: str) -> None:
    patch = Patch(name=name, homes=[Home(zip=None)])
    with LocalFlow() as flow:
        result = forward.call(patch)
        assert (result, result.model_fields_set) == (patch, {"name", "homes"})
        assert flow.results(changes) == [{"name": name, "homes": [{"zip_code": None}]}]
        assert flow.results(keys) == [[["id", "name", "email", "homes"], ["city", "zip"]]]
        assert flow.results("tasks.forward") == [patch.model_dump(mode="json", by_alias=True)]


def test_validators_see_the_unset_fields_as_those_of_the_sender_did() -> None:
    class OneOf(pydantic.BaseModel):
        name: str = None  # type: ignore[assignment]
        email: str = None  # type: ignore[assignment]

        @pydantic.model_validator(mode="after")
        def has_one(self) -> OneOf:
            assert len(self.model_fields_set) == 1
            return self

    found = converter(OneOf)
    assert found.load(found.dump(OneOf(name="Ann"))).model_fields_set == {"name"}


@pytest.mark.parametrize(
    ("annotation", "default"),
    [
        (pydantic.HttpUrl, "https://example.org"),
        (timedelta, 5),
        (timedelta, pydantic.Field(default_factory=lambda: 5)),
        (list[float], ["1.5"]),
        (Home, {"city": "Bern"}),
        (Any, Decimal("1.5")),
    ],
)
def test_a_default_that_was_not_validated_arrives_as_it_is(annotation: Any, default: Any) -> None:
    model = pydantic.create_model("Job", option=(annotation, default))
    jobs = converter(model)
    job = jobs.load(jobs.dump(model()))
    assert (job.option, job.model_fields_set) == (model().option, set())


@pytest.mark.parametrize(
    ("annotation", "default"),
    [
        (float | None, float("inf")),
        (Annotated[int, pydantic.AfterValidator(lambda number: 2 * number)], 5),
    ],
)
def test_a_default_that_would_be_falsified_is_refused(annotation: Any, default: Any) -> None:
    model = pydantic.create_model("Job", option=(annotation, default))
    with pytest.raises(TypeError, match="option"):
        converter(model).dump(model())


class Cat(pydantic.BaseModel):
    kind: Literal["cat"] = "cat"


class Dog(pydantic.BaseModel):
    kind: Literal["dog"] = "dog"


class Puppy(Dog):
    mother: Annotated[str | None, pydantic.AfterValidator(lambda name: name or "unknown")] = None


# Before 2.8, pydantic takes the first member that fits, and flowctl refuses a puppy that would arrive as a dog.
AnyDog = Puppy | Dog if pydantic.VERSION.startswith("2.7.") else Dog | Puppy


class Owner(pydantic.BaseModel):
    pet: Cat | Dog = pydantic.Field(discriminator="kind")
    others: dict[int, AnyDog] = {}


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Cat | Dog, Dog()),
        (Owner, Owner(pet=Dog(), others={1: Puppy()})),
        (pydantic.RootModel[list[Dog]], pydantic.RootModel[list[Dog]]([Dog()])),
    ],
)
def test_unset_fields_still_choose_the_member_of_a_union(annotation: Any, value: Any) -> None:
    found = converter(annotation)
    arrived = found.load(found.dump(value))
    assert arrived == value
    assert arrived.model_dump(exclude_unset=True) == value.model_dump(exclude_unset=True)


def test_unset_fields_of_pydantic_1_stay_unset() -> None:
    cls = pydantic.v1.create_model("Old", name=(str, None), id=(int, 7))
    found = converter(cls)
    assert found.load(found.dump(cls(name="Ann"))).dict(exclude_unset=True) == {"name": "Ann"}


@app.task
def name_of(path: Path) -> str:
    return str(path)


@app.task
def shout(path: FileCopy) -> Path:
    path.write_text(path.read_text().upper())
    return path


@app.task
def read(path) -> str:  # type: ignore[no-untyped-def]
    return str(path.read_text())


@app.task
def note_payment(ledger) -> None:  # type: ignore[no-untyped-def]
    ledger.write_text(ledger.read_text() + ", paid")


def test_a_path_is_a_name_and_a_file_copy_is_content(tmp_path: Path) -> None:
    (file := tmp_path / "a.txt").write_text("hi")
    with LocalFlow():
        assert name_of.call(file) == str(file)
        assert read.call(FileCopy(file)) == "hi"
        result = shout.call(FileCopy(file))  # its name would be that of a deleted file
        assert (result.name, result.read_text(), file.read_text()) == ("a.txt", "HI", "hi")
        result.unlink()
        result.parent.rmdir()
        with pytest.raises(TypeError, match="only the name of this FileCopy"):
            name_of.send(FileCopy(file))
        note_payment.call(file)
        assert file.read_text() == "hi, paid"


@dataclass
class Ping:
    id: int


@dataclass
class Payment:
    id: int
    payer: Ping


@app.task(webhook=True)
def event(body: Ping | Payment) -> str:
    return repr(body)


@app.task(webhook=True)
def spread(id: int, text: str) -> str:  # noqa: A002
    return f"{id} {text}"


@app.task(webhook={"raw": True, "delivery_id": ".id"})
def raw(body: bytes) -> bytes:
    return body


def delivered(flow: LocalFlow, task: Any, body: object) -> Any:
    handle = flow.deliver(task, body)
    assert handle is not None
    return handle.result()


def test_a_webhook_ignores_further_fields_but_checks_the_declared_ones() -> None:
    with LocalFlow() as flow:
        assert delivered(flow, event, {"id": 1, "new": 2}) == "Ping(id=1)"
        payment = {"id": 1, "payer": {"id": 2, "a": 0, "b": 0}, "new": 3}
        assert delivered(flow, event, payment) == "Payment(id=1, payer=Ping(id=2))"
        assert delivered(flow, spread, {"id": 1, "text": "a", "new": 2}) == "1 a"
        with pytest.raises(InvalidArguments, match='missing argument "text"'):
            delivered(flow, spread, {"id": 1, "test": "a"})


def test_half_a_character_is_replaced_and_logged(caplog: pytest.LogCaptureFixture) -> None:
    with LocalFlow() as flow:
        body = rb'{"id": 1, "text": "\ud83d\uDE00 \ud83d \udE00 \\ud83d"}'
        assert delivered(flow, spread, body) == "1 \U0001f600 \ufffd \ufffd \\ud83d"
    assert "half a character" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("rest", [rb'"\ud83d"', b"NaN", b"1e999", b'"\xff"', b'1, "a": 2'])
def test_a_raw_body_arrives_whole_and_once_whatever_its_json_is(rest: bytes) -> None:
    body = b'{"id": 7, "a": %b}' % rest
    with LocalFlow() as flow:
        flow.deliver(raw, body)
        flow.deliver(raw, body)
        assert flow.results(raw) == [body]


def test_numbers_of_numpy_are_sent_as_numbers() -> None:
    with LocalFlow() as flow:
        flow.load(app)
        handle = flow.send("tasks.spread", {"id": np.int64(1), "text": "a"})
        assert handle.result() == "1 a"


@dataclass
class Price:
    net: int
    vat: InitVar[int] = 0

    def __post_init__(self, vat: int) -> None:
        self._gross = self.net + vat


def test_an_attribute_from_an_init_var_arrives() -> None:
    prices = converter(Price)
    assert prices.dump(Price(100)) == {"net": 100}
    assert vars(prices.load(prices.dump(Price(100, 19)))) == {"net": 100, "_gross": 119}


@pytest.mark.parametrize("annotation", [Any, dict[str, int]])
@pytest.mark.parametrize("value", [{"$flowctl_unset": 1}, Counter(a=1), defaultdict(int, a=1)])
def test_a_dict_keeps_its_class_and_its_keys(annotation: Any, value: Any) -> None:
    found = converter(annotation)
    assert repr(found.load(found.dump(value))) == repr(value)


class Contact(pydantic.BaseModel, frozen=True):
    id: int
    email: str | None = None


class Contacts(pydantic.BaseModel):
    members: frozenset[Contact]


@app.task
def given_fields(contacts: Contacts) -> list[int]:
    return sorted(member.id for member in contacts.members if "email" in member.model_fields_set)


def test_unset_fields_of_models_in_a_set_stay_unset() -> None:
    members = {Contact(id=number) for number in range(20)} | {Contact(id=20, email=None)}
    with LocalFlow():
        assert given_fields.call(Contacts(members=members)) == [20]


reuse = App("reuse")


@reuse.task
def score(weights: np.ndarray) -> float:
    return float(weights.sum())


@reuse.task
def upload(report: FileCopy) -> str:
    return report.read_text()


@reuse.task
def count_lines(table: TextIO) -> int:
    return len(table.readlines())


@reuse.task
def book(amount: int) -> int:
    return amount


@reuse.task
def amounts(values: list[int]) -> Iterator[Route[int]]:
    for value in values:
        yield Route(value, plugs=[book, audit])


@reuse.task
def audit(amount: int) -> int:
    return amount


reuse.plug(amounts, book)
reuse.plug(amounts, audit)


def test_each_call_gets_a_reused_array_as_it_was_given():
    def sweep():
        weights = np.zeros(2)
        for _ in range(3):
            weights += 1
            yield weights

    with LocalFlow():
        assert score.map(sweep()).call() == [2, 4, 6]
        assert [handle.result() for handle in score.send_many(sweep())] == [2, 4, 6]


@pytest.mark.slow
def test_steps_share_an_unchanged_array_in_a_file_that_ends_with_them(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    weights = np.ones(100_000)
    steps = score.map([weights] * 5)
    assert len(list(tmp_path.glob("flowctl-*.kept"))) == 1
    weights += 1
    with LocalFlow():
        assert steps.call() == [100_000] * 5
    del steps
    gc.collect()
    assert not list(tmp_path.glob("flowctl-*.kept"))


def test_a_file_that_changes_before_it_is_sent_is_refused(tmp_path):
    def reports(file_name):
        for name in ("ann", "bob"):
            (path := tmp_path / file_name.format(name)).write_text(name)
            yield FileCopy(path)

    with LocalFlow() as local:
        for send in (lambda files: upload.map(files).send(), upload.send_many):
            with pytest.raises(InvalidInput, match="has changed since"):
                send(reports("report"))
        assert local.results(upload) == []
        assert upload.map(reports("{}")).call() == ["ann", "bob"]


@pytest.mark.parametrize(
    ("last_row", "reason"), [(b"2\n", "cannot return to its position"), (b"\xe9\n", "can't decode")]
)
def test_no_call_gets_only_the_rest_of_an_open_file(tmp_path, last_row, reason):
    (path := tmp_path / "rows.csv").write_bytes(b"number\n" + b"1\n" * 10_000 + last_row)
    with LocalFlow(), path.open(encoding="utf-8") as table:
        next(table)
        with pytest.raises(InvalidInput, match=reason):
            parallel(count_lines, count_lines).call(table)


def test_a_step_lists_each_value_once_whichever_plugs_it_names():
    with LocalFlow():
        assert amounts.s([1, 100]).call() == [1, 100]

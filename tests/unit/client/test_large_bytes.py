"""A large argument of the type `bytes` is sent without base64."""

from typing import Annotated

import msgspec
import pydantic
import pytest

from flowctl import App, LocalFlow
from flowctl.client.values import payload_of
from flowctl.model.calls.messages import ObjectPayload
from flowctl.portable.formats.references import LARGE

app = App("blobs")
DATA = bytes(range(256)) * (LARGE // 256 + 1)


@app.task
def check(data: bytes, other: bytearray | None = None) -> bool:
    return type(data) is bytes and data == DATA and (other is None or type(other) is bytearray)


@app.task
def forward(count: int) -> None:
    for _ in range(count):
        check.send(DATA)


@app.task
def limited(data: Annotated[bytes, pydantic.Field(max_length=2 * LARGE)]) -> int:
    return len(data)


@app.task
def not_empty(data: Annotated[bytes, msgspec.Meta(min_length=1)] | None) -> bool:
    return data == DATA


def test_large_bytes_arrive_from_programs_and_from_tasks() -> None:
    with LocalFlow() as flow:
        assert check.call(DATA, bytearray(DATA))
        assert check.send_many([DATA])[0].result()
        forward.call(1)
        assert flow.results(check) == [True] * 3


def test_small_bytes_and_those_with_a_key_are_base64() -> None:
    requests = [
        check._request((DATA,), {}),
        check._request((DATA[:LARGE],), {}),
        check.options(key="k")._request((DATA,), {}),
    ]
    are_raw = [isinstance(payload_of(request), ObjectPayload) for request in requests]
    assert are_raw == [True, False, False]


@pytest.mark.slow
def test_large_bytes_with_constraints_are_checked_and_arrive() -> None:
    with LocalFlow():
        assert not_empty.call(DATA)
        assert limited.call(b"x" * len(DATA)) == len(DATA)
        with pytest.raises(TypeError, match="at most"):
            limited.send(b"x" * 3 * LARGE)

"""How an attempt of a stream is compared with the values that have left."""

from pathlib import Path

import pytest

from agentd.worker.call.routing import CallOutput
from agentd.worker.call.streams import Progress, Stream
from agentd.worker.commit import value_checksums
from flowctl.model.calls.commits import Passed
from flowctl.portable.formats.references import MARK, ids_in


def after(passed: Passed, *runs: str) -> Progress:
    """Return the progress of an attempt whose generator is started for each run, and yields its digits."""
    stream, progress = Stream(), Progress(passed)
    for run in runs:
        stream.restart()
        for digit in run:
            stream.add(CallOutput(digit.encode()), ends_portion=False, now=0.0)
    for value in stream.values:
        progress = progress.after(value, {}, ())
    return progress


@pytest.mark.parametrize(
    ("runs", "has_diverged", "count"),
    [
        (["123"], False, 3),
        (["213"], True, 2),
        (["923"], True, 2),
        (["1", "123"], False, 3),
        (["123", "1234"], False, 4),
        (["123", "1294"], True, 3),
        (["19", "123"], True, 2),
    ],
)
def test_values_leave_only_behind_the_same_beginning(
    runs: list[str], has_diverged: bool, count: int
) -> None:
    progress = after(after(Passed(), "12").passed, *runs)
    assert (progress.has_diverged, progress.passed.count) == (has_diverged, count)


def test_values_that_left_without_a_checksum_are_not_compared() -> None:
    assert after(Passed(2), "123").passed == after(Passed(), "123").passed
    first = after(Passed(), "1").passed
    continued = Passed(2, first.checked, first.checksum)
    assert [after(continued, run).has_diverged for run in ("193", "923")] == [False, True]


def test_checksum_of_a_large_value_ignores_the_ids_inside_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def checksum(digit: bytes, end: bytes) -> str:
        body = b" " * 100 + b"{" + MARK + b': "' + digit * 32 + b'"}' + end
        assert ids_in(body)
        (tmp_path / "value").write_bytes(body)
        return value_checksums.file_checksum(tmp_path / "value")

    whole = checksum(b"a", b"1")
    monkeypatch.setattr(value_checksums, "_PIECE", 7)
    assert checksum(b"b", b"1") == whole != checksum(b"a", b"2")

"""Lines of logs: in the order in which they were printed, as plain text, under the name of a socket."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from flowctl.services.control import Control
from flowctl.services.logs import log_tail, logs
from tests.support import stores

NOW = datetime(2026, 11, 5, 12, tzinfo=UTC)


def output_line(text: str, at: datetime = NOW, socket: str = "parse.rows") -> str:
    head = {"at": at.isoformat(timespec="milliseconds"), "level": "info", "logger": "call"}
    about = {"call": "c1", "run": "c1", "socket": socket, "stream": "stdout"}
    return json.dumps(head | {"message": text} | about) + "\n"


def write(control: Control, text: str, worker: str = "h1.shop.parse.worker.1") -> None:
    folder = control.settings.paths.logs / "workers"
    folder.mkdir(exist_ok=True)
    (folder / f"{worker}.log").write_text(text)


def texts(control: Control, *names: str, grep: str = "", limit: int = 0) -> list[str]:
    found = logs.read(control, logs.Filter(names=names, grep=grep), limit).rows
    return [line.text for line in found]


def test_lines_of_one_moment_stay_as_they_were_printed(control: Control) -> None:
    steps = [f"step {n}" for n in range(30)]
    later = NOW + timedelta(milliseconds=1)
    write(control, "".join(map(output_line, steps)) + output_line("after", later))
    others = output_line("a", socket="other.f") + output_line("z", later, "other.f")
    write(control, others, "h1.shop.other.worker.1")
    assert [text for text in texts(control) if text[0] == "s"] == steps
    assert texts(control, "parse.rows", limit=3) == ["step 28", "step 29", "after"]
    piece = log_tail.Tail(logs.Filter(names=("parse.rows",))).poll(control)
    assert [line.text for line in piece.lines] == [*steps, "after"]


@pytest.mark.parametrize("name", ["shop", "h1.shop.other.worker.1"])
def test_printed_lines_are_followed_by_network_and_by_worker(control: Control, name: str) -> None:
    write(control, output_line("packed", socket="other.f"), "h1.shop.other.worker.1")
    write(control, output_line("sold", socket="other.f"), "h1.till.other.worker.1")
    piece = log_tail.Tail(logs.Filter(names=(name,))).poll(control)
    assert [line.text for line in piece.lines] == ["packed"]


def test_the_record_of_a_call_keeps_its_order_too(control: Control) -> None:
    steps = [f"step {n}" for n in range(30)]
    output = "\r1%\r99%\n" + "\n".join(steps)
    control.store.traffic.recorder.commit([stores.finished_commit("c2", output=output)])
    assert texts(control) == ["99%", *steps]


@pytest.mark.parametrize("grep", ["error: disk full", "^error"])
def test_colours_do_not_hide_words(control: Control, grep: str) -> None:
    write(
        control, output_line("\x1b[1;31merror\x1b[0m: disk \x1b[33mfull\x1b[0m") + "\x1b[2Jstray\n"
    )
    assert texts(control, grep=grep) == ["error: disk full"]
    assert texts(control) == ["error: disk full", "stray"]


def test_socket_name_finds_its_output_immediately(control: Control) -> None:
    write(control, output_line("mine") + output_line("other", socket="parse.tick"))
    assert texts(control, "parse.rows") == ["mine"]
    assert texts(control, "parse") == ["mine", "other"]


def test_time_range_contains_the_lines_printed_in_it(control: Control) -> None:
    at = [NOW + timedelta(seconds=second) for second in range(4)]
    write(control, "".join(output_line(f"at {n}", moment) for n, moment in enumerate(at)))
    found = logs.read(control, logs.Filter(since=at[1], until=at[2])).rows
    assert [line.text for line in found] == ["at 1", "at 2"]


def test_a_long_call_is_found_by_the_time_of_its_end(control: Control) -> None:
    times = {"received_at": NOW - timedelta(hours=3), "finished_at": NOW}
    control.store.traffic.recorder.commit([stores.finished_commit("c3", output="saved", **times)])
    assert [line.text for line in logs.read(control, logs.Filter(since=NOW)).rows] == ["saved"]
    assert logs.read(control, logs.Filter(since=NOW + timedelta(milliseconds=1))).rows == []


@pytest.mark.parametrize("grep", ["^found", "found"])
def test_a_search_finds_stray_and_unusual_lines(control: Control, grep: str) -> None:
    later = NOW + timedelta(seconds=1)
    coloured = output_line("fo\x1b[1mund", later)
    half = output_line("found \ud83d", later)
    write(control, output_line("a") + output_line("b", later) + "found stray\n" + coloured + half)

    lines = logs.read(control, logs.Filter(grep=grep)).rows
    assert [line.text for line in lines] == ["found stray", "found", "found \ud83d"]
    assert {line.at for line in lines} == {later}

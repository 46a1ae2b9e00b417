"""Whoever sent a call can ask for it while it waits; an id that never was stays unknown."""

from pathlib import Path
from uuid import UUID

import pytest

from flowctl.model.ids import new_id
from tests.support.command import Command

RECIPE = """
version: 1
network: w
processors:
  p: {source: {code: "def f(x): return x"}, sockets: {f: f}}
"""


@pytest.mark.slow
def test_queued_call_is_found_by_its_id(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    first, second = (command.ok("-q", "send", "p.f", "1").out.strip() for _ in range(2))
    shown = command.ok("show", "call", second, "-o", "json").json
    assert (shown["status"], shown["socket"]) == ("queued", "p.f")
    assert shown["waits"].startswith("after 1 message in w.p.f: ")
    assert "queued" in command.ok("trace", first).out
    result = command("result", first)
    assert (result.code, "is queued and has no result yet" in result.err) == (4, True), result
    assert (
        "w.p.f is waiting: w/p is starting, concurrency 0 of 1"
        in command.ok("queue", "peek", "p.f").err
    )
    for words in (["show", "call"], ["trace"], ["result"]):
        unknown = command(*words, new_id())
        assert (unknown.code, "not found" in unknown.err) == (4, True), unknown
        assert "did you mean" not in unknown.err


@pytest.mark.slow
def test_an_id_with_hyphens_leads_to_the_id_of_the_call(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    command.ok("apply", "-", "-y", stdin=RECIPE)
    call_id = command.ok("-q", "send", "p.f", "1").out.strip()
    for words in (
        "show call",
        "trace",
        "result",
        "cancel",
        "errors retry",
        "logs",
        "wait run --timeout 0.1s",
        "queue rm -y p.f",
    ):
        answer = command(*words.split(), str(UUID(call_id)))
        assert answer.code, answer
        assert f'did you mean "{call_id}"?' in answer.err, answer

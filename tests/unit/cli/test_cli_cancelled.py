"""What `cancel` promises, and what `queue` says about messages that were cancelled."""

from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.services.control import open_control
from tests.support import stores
from tests.support.command import Command

RECIPE = """
version: 1
network: w
processors:
  p: {source: {code: "def f(x): return x"}, sockets: {f: f, g: f}}
"""
CANCELLED, OTHER = "c" * 32, "d" * 32


@pytest.fixture
def command(tmp_path: Path) -> Command:
    """A network without workers, with two dead letters, one of a cancelled run."""
    made = Command(tmp_path / "home")
    made.ok("apply", "-", "-y", stdin=RECIPE)
    made.ok("-q", "send", "p.f", "1")
    with open_control(load({"FLOWCTL_HOME": str(made.home)}), name="test") as control:
        letters = [stores.outgoing(name, "w.p.f.dead", run_id=name) for name in (CANCELLED, OTHER)]
        stores.enqueue(control, letters)
    made.ok("cancel", "--run", CANCELLED)
    return made


@pytest.mark.slow
def test_cancel_reports_that_nothing_will_start(command: Command) -> None:
    first, second = (command.ok("-q", "send", "p.f", "1").out.strip() for _ in range(2))
    assert command.ok("cancel", first, second).err == "".join(
        f"call {sent} cancelled: no worker will start it\n" for sent in (first, second)
    )
    document = command.ok("cancel", first, "-o", "json").json
    assert (document["name"], document["unconfirmed"]) == (first, [])
    run = command.ok("cancel", "--run", first).err
    assert run == f"run {first} cancelled; no call is left to start\n"


@pytest.mark.slow
def test_the_other_names_are_cancelled_if_one_is_refused(command: Command) -> None:
    sent = command.ok("-q", "send", "p.f", "1").out.strip()
    answer = command("cancel", "nonsense", sent)
    assert answer.code != 0
    assert "nonsense" in answer.err
    assert f"call {sent} cancelled" in answer.err


@pytest.mark.slow
@pytest.mark.parametrize("words", [("retry", "p.f"), ("move", "w.p.f.dead", "p.g")])
def test_dead_letters_of_cancelled_runs_are_left_out(
    command: Command, words: tuple[str, ...]
) -> None:
    answer = command.ok("queue", *words)
    assert "1 message moved" in answer.err
    assert "1 call of cancelled runs skipped" in answer.err
    left = command.ok("queue", "peek", "p.f", "--dead", "-o", "json").json
    assert [item["id"] for item in left["items"]] == [CANCELLED]

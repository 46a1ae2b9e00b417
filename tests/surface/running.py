"""A running flowctl in which every listing has a row."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster import until
from tests.support.command import Command
from tests.surface.listing import RECIPE


@contextmanager
def start_sample(home: Path) -> Iterator[Command]:
    """Start daemons, apply the recipe and leave a call of each outcome, a join and an alert."""
    command = Command(home)
    try:
        command.ok("up", "-d")
        command.ok("apply", "-", "--wait", stdin=RECIPE)
        command.ok("call", "p.one", "1", "--tag", "order=4711")
        assert command("call", "p.fail", "1").code == 1
        until(lambda: command("ls", "join", "-o", "json").json["items"], "the join has a value")
        until(lambda: command("ls", "alert", "-o", "json").json["items"], "an alert is raised")
        yield command
    finally:
        command.close()

"""The cockpit as a person uses it: a real terminal (tmux), a real cluster."""

import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.acceptance.network_driver import Stage, stage
from tests.acceptance.terminal import Tmux
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

EDITOR = "sed -i 's/concurrency: 3/concurrency: 2/'"
CODE = "def take(n): return n\n\ndef keep(n): return n"


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=8)


@pytest.fixture
def net(cluster: Cluster) -> Iterator[Stage]:
    with stage(cluster, "cockpit") as made:
        yield made


@pytest.fixture
def terminal(cluster: Cluster, tmp_path: Path) -> Iterator[Tmux]:
    command = f"{shlex.quote(sys.executable)} -m flowctl ui"
    made = Tmux(tmp_path, command, cluster.env, editor=EDITOR)
    try:
        yield made
    finally:
        made.close()


def edit_recipe(terminal: Tmux) -> None:
    """Open the recipe of the selected processor in the editor of the user."""
    terminal.type("e")
    terminal.until("Code of first")
    terminal.type("C-r")
    terminal.until("Recipe of processor first")
    terminal.type("C-o")


def test_flow_is_watched_scaled_broken_purged_and_repaired(net: Stage, terminal: Tmux) -> None:
    terminal.until("getting started", "connected")
    recipe = net.write(
        {"first": net.code_processor(CODE, "take"), "second": net.code_processor(CODE, "keep")},
        ["first.take -> second.keep"],
    )
    terminal.type_line(f":apply {recipe}")
    terminal.until("network cockpit applied: ")

    # Live scaling in the graph: staged, applied, and seen to happen.
    terminal.type_line(":graph cockpit")
    terminal.until("cockpit from cockpit.yaml", "first", "second")
    terminal.type_line("/first")
    terminal.type("+", "+")
    terminal.until("1→3", "Enter applies")
    assert net.control.store.flows.processor("first", "cockpit").spec.concurrency == 1
    terminal.type("Enter")
    terminal.until("cockpit/first scaled to concurrency 3")
    terminal.until("3 running")

    # The same as text: an editor opens, the plan is shown, y applies it, z takes it back.
    edit_recipe(terminal)
    terminal.until(
        "Apply this plan?", "concurrency: 3 -> 2", "$ flowctl edit processor/cockpit/first"
    )
    terminal.type("y")
    terminal.until("2 running")
    edit_recipe(
        terminal
    )  # the editor finds nothing to change, and the cockpit has its terminal back
    terminal.until("the text was not edited: nothing was changed")
    terminal.type("C-g", "z")
    terminal.until("3 running")

    # A worker is killed and comes back; only its name, typed in full, lets it happen.
    pid = net.pid("second")
    (name,) = net.pids("second")
    terminal.type_line(":workers /second")
    terminal.until("1 of 2 workers", "second")
    terminal.type("K")
    terminal.until("kill 1 worker", f"$ flowctl kill {name} -y")
    terminal.type_line("y")
    terminal.until("the name does not match: nothing was done")
    assert net.pid("second") == pid
    terminal.type_line(name)
    terminal.until("was asked to kill", f" {pid} ")  # a long pid goes to the next line
    until(lambda: set(net.pids("second").values()) - {pid}, "another worker of second")
    terminal.until("1 of 2 workers", "running")
    pid = net.pid("second")
    net.command("kill", name, "-y")
    until(lambda: set(net.pids("second").values()) - {pid}, "another worker, again")

    # What waits is purged into the trash, and brought back.
    net.command("stop", "second", "--wait")
    net.send("second.keep", [1, 2, 3])
    assert net.ready("second.keep") == 3
    terminal.type_line(":queues /^cockpit.second.keep$")
    terminal.until("cockpit.second.keep", "1 of ")
    until(lambda: " 3 " in terminal.screen, "what waits on the screen")
    terminal.type_line(":purge")
    terminal.until("purge 1 queue", "3 messages waiting", "$ flowctl queue purge")
    terminal.type("Enter")
    until(lambda: "purge 1 queue" not in terminal.screen, "the question is gone")
    assert net.ready("second.keep") == 3, "Enter alone means no"
    terminal.type_line(":purge")
    terminal.type("y")
    terminal.until("3 messages")
    until(lambda: net.ready("second.keep") == 0, "the queue is empty")
    terminal.type("z")
    until(lambda: net.ready("second.keep") == 3, "the messages are back")
    terminal.until("undone: purge")

    # Esc and the next key in one piece are two keys: the filter is dropped, then the view changes.
    terminal.type("/", "n", "o", "n", "e")
    terminal.until("keep$ none")
    terminal.type("Escape", "^")
    terminal.until("2 processors")

    terminal.type_line(":quit")
    until(lambda: "cockpit" not in terminal.screen, "the cockpit is closed")

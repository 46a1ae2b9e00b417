"""A flow of two steps, built in the graph of the cockpit: with keys alone, and with the mouse.

For comparison, its recipe is typed and applied in a shell.
"""

import shlex
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.recipe.load.parse import parse
from tests.acceptance.terminal import Tmux
from tests.support.cluster import Cluster
from tests.support.cluster_fixtures import start_cluster

EDITOR = "sh -c 'echo editing; cat > \"$0\"'"
"""The smallest editor: it writes the lines that are typed, until Ctrl-D."""
MOST_KEYS = 40
"""Maximum number of keys for the whole flow, without its code."""
MOST_CLICKS = 10
"""Maximum number of clicks for the whole flow; names and code are typed."""
CALL = """call price.total '{"item": "tea", "count": 2}'"""
RESULT = '{"item":"tea","count":2,"amount":8}'
RECIPE = """\
version: 1
network: shop
processors:
  price:
    source:
      code: |
        PRICES = {"tea": 4, "cup": 9}

        def total(order):
            print("pricing", order["item"])
            return {**order, "amount": PRICES[order["item"]] * order["count"]}
    sockets:
      total: total
  till:
    source:
      code: |
        def receipt(order):
            return f"{order['count']} x {order['item']}: {order['amount']} EUR"
    sockets:
      receipt: receipt
plugs:
  - price.total -> till.receipt
"""


def first_flow() -> NetworkSpec:
    """Return the network that the tests build."""
    return parse(RECIPE)


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Cluster:
    return start_cluster(request, home=tmp_path / "home")


@contextmanager
def open_terminal(
    cluster: Cluster,
    folder: Path,
    size: tuple[int, int],
    command: str = f"{shlex.quote(sys.executable)} -m flowctl ui",
) -> Iterator[Tmux]:
    """Open a terminal of this size in which a command runs, by default the cockpit."""
    made = Tmux(folder, command, cluster.env, editor=EDITOR, size=size)
    try:
        yield made
    finally:
        made.close()


def write_processor(terminal: Tmux, processor: ProcessorSpec, name: str) -> None:
    """Type the name and the code of a processor that is being added."""
    terminal.until("add processor: ")
    terminal.type_line(name)
    terminal.until(f"code of {processor.name}: ")
    terminal.type("Enter")
    terminal.until(f"def {processor.name}(value):")
    terminal.type("C-o")
    terminal.until("editing")
    terminal.write(processor.source.code)
    terminal.type("C-d")
    terminal.until(f"{processor.name}  + added")


def actions(terminal: Tmux, flow: NetworkSpec, begun: float) -> int:
    """Print what building the flow took, and return the number of keys without those of its code."""
    code = sum(len(processor.source.code) for processor in flow.processors)
    keys, seconds = terminal.keys - code, time.monotonic() - begun
    print(f"{keys} keys, {terminal.clicks} clicks and {code} characters of code in {seconds:.1f} s")
    return keys


def test_the_first_flow_is_built_applied_and_called(cluster: Cluster, tmp_path: Path) -> None:
    flow = first_flow()
    with open_terminal(cluster, tmp_path, (80, 24)) as terminal:
        terminal.until("getting started", "connected")
        begun = time.monotonic()
        terminal.type("2")
        terminal.until("no networks yet")
        for processor, name in zip(flow.processors, ("shop/price", "till"), strict=True):
            terminal.type("A")
            write_processor(terminal, processor, name)
        terminal.type("g", "C")
        terminal.until("Connect price", "price.total -> till.receipt")
        terminal.type("Enter")
        terminal.until("draft: 2 processors, 1 plug added")
        terminal.type("Enter")
        terminal.until("Apply this draft?")
        terminal.type("y")
        terminal.until("network shop applied: 5 added")
        assert actions(terminal, flow, begun) <= MOST_KEYS
        terminal.type_line(f":{CALL}")
        terminal.until(RESULT)
    with cluster.control() as control:
        assert control.store.flows.spec("shop") == flow


def test_the_first_flow_is_built_with_the_mouse(cluster: Cluster, tmp_path: Path) -> None:
    flow = first_flow()
    with open_terminal(cluster, tmp_path, (120, 40)) as terminal:
        terminal.until("getting started", "connected")
        begun = time.monotonic()
        terminal.click("2 Graph")
        terminal.until("no networks yet")
        for processor, name in zip(flow.processors, ("shop/price", "till"), strict=True):
            terminal.click("A add  ")  # in the bottom line
            write_processor(terminal, processor, name)
        terminal.click("price")
        terminal.click("C connect")
        terminal.click("price.total -> till.receipt")
        terminal.until("draft: 2 processors, 1 plug added")
        terminal.click("Enter apply")
        terminal.click("y: yes")
        terminal.until("network shop applied: 5 added")
        actions(terminal, flow, begun)
        assert terminal.clicks <= MOST_CLICKS
    with cluster.control() as control:
        assert control.store.flows.spec("shop") == flow


def test_typing_the_recipe_takes_more_keys(cluster: Cluster, tmp_path: Path) -> None:
    flow, text = first_flow(), RECIPE
    folder = shlex.quote(str(tmp_path))
    path = shlex.quote(str(Path(sys.executable).parent))
    shell = f"PATH={path}:$PATH sh -c 'cd {folder} && exec sh'"
    with open_terminal(cluster, tmp_path, (80, 24), shell) as terminal:
        begun = time.monotonic()
        terminal.type_line("cat > shop.yaml")
        terminal.write(text)
        terminal.type("C-d")
        terminal.type_line("flowctl apply shop.yaml -y")
        terminal.until("network shop applied: 5 added")
        keys = actions(terminal, flow, begun)
        indentation = sum(len(line) - len(line.lstrip()) for line in text.splitlines())
        print(f"{indentation} of these keys are spaces that an editor may add")
        assert keys - indentation > MOST_KEYS
        terminal.type_line(f"flowctl {CALL}")
        terminal.until(RESULT)
    with cluster.control() as control:
        assert control.store.flows.spec("shop") == flow

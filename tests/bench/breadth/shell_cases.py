"""The features of the command line, of pytest and of the cockpit."""

import fcntl
import os
import pty
import select
import struct
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from statistics import median

from tests.bench.breadth.sites import Row, Site, own_cost
from tests.support.cluster import until

COUNT = 2000
_SCAN = """
import re, sys
pattern = re.compile("Traceback")
for name in sys.argv[1:]:
    [line for line in open(name) if pattern.search(line)]
"""
_TEST = "import shop\ndef test(local_flow): assert shop.bare.call(1) == 1\n"
_TABLE = """
from textual.app import App
from textual.widgets import DataTable
class Table(App):
    def compose(self):
        yield DataTable()
    def on_key(self):
        table = self.query_one(DataTable).clear(columns=True)
        table.add_columns(*"abcdef")
        table.add_rows([["shop", n, *"bcde"] for n in range(40)])
    on_mount = on_key
Table().run()
"""


def pipes(site: Site) -> Iterator[Row]:
    """One call for each line."""
    lines = "".join(f"{n}\n" for n in range(COUNT))
    each = ("shop/bare", "-", "--each")

    for options in ((), ("--key", "lines")):
        act = partial(site.flowctl, "call", *each, *options, stdin=lines)
        yield Row(" ".join(["call --each", *options[:1]]), site.cost(act, COUNT), *site.backlog)

    def send_and_read() -> None:
        site.flowctl("result", "-", "--wait", stdin=site.flowctl("send", *each, stdin=lines))

    yield Row("send --each, then result -", site.cost(send_and_read, COUNT), *site.backlog)


def commands(site: Site) -> Iterator[Row]:
    """Commands on a cluster with many records, beside one that reads almost nothing."""
    run = site.shop.fans.send(COUNT)
    run.result()
    site.shop.tagged.call(4711)
    least = site.command

    for line in ("call shop/bare 1", "status", "ls calls", "ls runs", "find 4711", "plan shop:app"):
        yield Row(line, site.cost(partial(site.flowctl, *line.split())), *least)
    yield Row("trace of 2,000 calls", site.cost(partial(site.flowctl, "trace", run.id)), *least)


def failures(site: Site) -> Iterator[Row]:
    """Dead letters, and their repair."""
    task = site.shop.reads

    def fail(name: str) -> None:
        last = task.send_many([name] * COUNT)[-1]
        until(lambda: last.done, "the failures", timeout=300, pause=0.5)

    def retry() -> None:
        site.flowctl("errors", "retry", "--all", "-y")
        task.call("repaired")

    yield Row("failing calls", site.cost(partial(fail, "repaired"), COUNT), *site.backlog)
    site.shop.creates.call("repaired")
    yield Row("errors retry --all", site.cost(retry, COUNT), *site.backlog)

    fail("missing")
    remove = partial(site.flowctl, "errors", "rm", "--all", "-y")
    yield Row("errors rm --all", site.cost(remove, COUNT), *site.backlog)


def logs(site: Site) -> Iterator[Row]:
    """About 10 MB of logs."""
    for _ in range(8):
        site.shop.writes_log.call(5000)
    files = [str(path) for path in (site.home / "flowctl").rglob("*.log*") if path.is_file()]
    loop = median(own_cost(partial(site.python, "-c", _SCAN, *files)) for _ in range(3))

    for line in ("logs", "logs --grep Traceback", "logs --limit 0"):
        yield Row(line, site.cost(partial(site.flowctl, *line.split())), "a Python loop", loop)


def first_test(site: Site) -> Iterator[Row]:
    """As in CI: the packages are compiled, but pytest has not run with them."""
    (file := site.folder / "test_shop.py").write_text(_TEST)
    cache = f"pycache_prefix={site.home / 'bytecode'}"
    pytest = partial(site.python, "-X", cache, "-m", "pytest", "-p", "no:cacheprovider", file.name)

    plain = min(own_cost(partial(pytest, "--assert=plain")) for _ in range(3))
    yield Row("first run of pytest with local_flow", own_cost(pytest), "--assert=plain", plain)
    file.unlink()


def cockpit(site: Site) -> Iterator[Row]:
    """Its start and its tabs, beside the least program with a table."""
    with ExitStack() as stack:
        table = _Terminal(stack, site, "-c", _TABLE)
        start = "a Textual table", table.cost_of_start()
        redraw = "a Textual table", median(table.cost_of_key(b"x") for _ in range(3))

    with ExitStack() as stack:
        terminal = _Terminal(stack, site, "-m", "flowctl", "ui")
        yield Row("cockpit, start", terminal.cost_of_start(), *start)
        for key in "23456":
            yield Row(f"cockpit, tab {key}", terminal.cost_of_key(key.encode()), *redraw)


class _Terminal:
    """A Python program on a terminal; its methods return milliseconds of that process."""

    def __init__(self, stack: ExitStack, site: Site, *words: str) -> None:
        self._screen, own = pty.openpty()
        for descriptor in (self._screen, own):
            stack.callback(os.close, descriptor)
        fcntl.ioctl(own, termios.TIOCSWINSZ, struct.pack("HHHH", 45, 160, 0, 0))

        options = {"stdin": own, "stdout": own, "stderr": own, "start_new_session": True}
        env = os.environ | {"TERM": "xterm-256color"}
        process = stack.enter_context(site.process(sys.executable, *words, env=env, **options))
        stack.callback(process.kill)
        self._clock = ~process.pid << 3 | 2

    def cost_of_start(self) -> float:
        self._read(60, until=b"shop")
        used = 1000 * time.clock_gettime(self._clock)
        self._read(3)
        return used

    def cost_of_key(self, key: bytes) -> float:
        before = time.clock_gettime(self._clock)
        os.write(self._screen, key)
        self._read(1.5)
        return 1000 * (time.clock_gettime(self._clock) - before)

    def _read(self, seconds: float, until: bytes = b"") -> None:
        shown = b""
        end = time.monotonic() + seconds
        while time.monotonic() < end and not (until and until in shown):
            if select.select([self._screen], [], [], 0.05)[0]:
                shown += os.read(self._screen, 65536)


CASES = (pipes, commands, failures, logs, first_test, cockpit)

"""Kills things while canvases run, then looks at every one of them.

Each must come to the one right value, and each of its steps must be on record exactly once.
"""

import json
from collections import Counter
from pathlib import Path

from flowctl.errors import NotFound, Unavailable
from flowctl.model.calls.canvas import Node
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.recipe.syntax.expression import read
from flowctl.services.calls import canvases
from flowctl.services.calls.calls import json_payload
from flowctl.services.control import Control
from tests.chaos.checker import Verdict
from tests.chaos.runner import Producer, Trial, applied

CODE = """
import os
def note(context):
    file = os.open(os.environ["JOURNAL"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.write(file, (context.call_id + "\\n").encode())
    os.close(file)
def inc(n, context=None):
    note(context)
    return n + 1
def spread(n, context=None):
    note(context)
    return [n, n + 1, n + 2, n + 3, n + 4]
def total(numbers, context=None):
    note(context)
    return sum(numbers)
"""
STAGES = ("one", "two", "three")
SOCKETS = ("inc", "spread", "total")
WIDE = 6
EXPRESSION = (
    "one.inc | funnel(["
    + ", ".join(["two.inc | [one.inc, three.inc] | two.total"] * WIDE)
    + "], three.total) | two.spread | segment(one.total, 2) | three.total | one.inc"
)
PROGRAM: Node = read(EXPRESSION)
CALLS = Counter(
    {
        "pipeline": 1 + WIDE, "funnel": 1, "parallel": WIDE, "segment": 1, "one.inc": 2 + WIDE,
        "two.inc": WIDE, "three.inc": WIDE, "two.total": WIDE, "three.total": 2, "two.spread": 1,
        "one.total": 3,
    }
)  # fmt: skip
"""The calls of one canvas, by socket."""


def right(number: int) -> int:
    """What a canvas must come to."""
    return 5 * WIDE * 2 * (number + 3) + 10 + 1


def recipe(journal: Path, concurrency: int) -> str:
    """Three processors with the same functions."""
    one = {
        "source": {"code": CODE}, "cpus": concurrency, "env": {"JOURNAL": str(journal)},
        "sockets": {name: name for name in SOCKETS},
    }  # fmt: skip
    return json.dumps({"version": 1, "network": "chaos", "processors": dict.fromkeys(STAGES, one)})


class Canvases(Producer):
    """Sends canvases, and notes those that were accepted."""

    noun = "canvases"

    def __init__(self, control: Control, rate: float) -> None:
        super().__init__(control, 1.0 / rate)
        self.sent: dict[CallId, int] = {}
        self.unknown = 0

    def send(self, turn: int) -> None:
        """Send one."""
        payload = json_payload(str(turn))
        try:
            (root,) = canvases.send(self.control, PROGRAM, [payload], network="chaos")
        except Unavailable:
            self.unknown += 1
        else:
            self.sent[root] = turn

    def count_accepted(self) -> int:
        """Return how many canvases were accepted."""
        return len(self.sent)


def has_ended(control: Control, producer: Canvases) -> bool:
    """Tell whether every canvas that was accepted has finished."""
    return all(status(control, root) is CallStatus.FINISHED for root in producer.sent)


def status(control: Control, root: CallId) -> CallStatus | None:
    """Where a canvas is."""
    try:
        return control.store.traffic.calls.get(root).status
    except NotFound:
        return None


def judge(control: Control, producer: Canvases, journal: Path) -> Verdict:
    """Look at every canvas: its value, and its calls."""
    verdict = Verdict(accepted=producer.count_accepted(), unknown=producer.unknown)
    for root, number in producer.sent.items():
        if status(control, root) is not CallStatus.FINISHED:
            verdict.lost.append(root)
            continue
        if json.loads(control.store.traffic.calls.result(root).body) != right(number):
            verdict.wrong.append(root)
        calls = control.store.traffic.calls.run(root)
        if Counter(call.socket for call in calls) != CALLS:
            verdict.doubled.append(root)
        if {call.status for call in calls} != {CallStatus.FINISHED}:
            verdict.wrong.append(root)
    executed = Counter(journal.read_text().split()) if journal.exists() else Counter()
    verdict.executions = executed.total()
    verdict.again = executed.total() - len(executed)
    return verdict


def drain(_control: Control) -> None:
    """A canvas that has ended leaves nothing on its way: its calls are counted by their ids."""


CANVASES = Trial(set(STAGES), 4.0, applied(recipe), Canvases, has_ended, drain, judge)

"""Kills things while values of two sources meet, then looks at every pair.

They meet by `zip`, by run, and where a socket waits for all its plugs. Each value must be used once by each of the joins; by run, only values of the same run may meet.
"""

import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from flowctl.errors import PublishFailed, Unavailable
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from tests.chaos.checker import Verdict
from tests.chaos.runner import Producer, Trial, applied, idle
from tests.support.cluster import until

CODE = """
import os
def note(context):
    file = os.open(os.environ["JOURNAL"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.write(file, (context.call_id + "\\n").encode())
    os.close(file)
def give(n, context=None):
    note(context)
    for index in range(SIZE):
        yield [os.environ["SIDE"], n, index]
def both(left, right, context=None):
    note(context)
    return [left, right]
"""
SIZE = 10
"""Values that one call of a source gives; all are of one run."""
SIDES = ("left", "right")
JOINS = ("pair.zip", "pair.run", "pair.all")

Value = tuple[str, int, int]
Pair = tuple[Value, Value]


def recipe(journal: Path, concurrency: int) -> str:
    """Two sources, and all joins in a processor whose workers are on several hosts."""

    def side_processor(side: str, sockets: dict[str, Any]) -> dict[str, Any]:
        return {
            "source": {"code": CODE.replace("SIZE", str(SIZE))}, "cpus": concurrency, "sockets": sockets,
            "env": {"JOURNAL": str(journal), "SIDE": side},
        }  # fmt: skip

    pair = {
        "zip": {"task": "both", "join": "zip"},
        "run": {"task": "both", "join": {"mode": "zip", "by": "run"}},
        "all": {"task": "both", "wait": "all", "join": "zip"},
    }
    processors = {side: side_processor(side, {"give": "give"}) for side in SIDES}
    plugs = [
        {"from": f"{side}.give", "to": join, "name": side + join.partition(".")[2]}
        | ({} if join == "pair.all" else {"argument": side})
        for side in SIDES
        for join in JOINS
    ]
    whole = {"processors": processors | {"pair": side_processor("", pair)}, "plugs": plugs}
    return json.dumps({"version": 1, "network": "chaos", **whole})


@dataclass(slots=True)
class Sent:
    """What became of the two sends of one number."""

    run: RunId
    ids: tuple[CallId, CallId]
    accepted: set[CallId] = field(default_factory=set)
    is_unknown: bool = False

    def is_whole(self) -> bool:
        """Tell whether both were accepted."""
        return len(self.accepted) == len(SIDES)


class Numbers(Producer):
    """Sends numbers to both sources, and notes those that were accepted."""

    noun = "pairs"

    def __init__(self, control: Control, rate: float, batch: int = 5) -> None:
        super().__init__(control, batch * SIZE / rate)
        self._batch = batch
        self.sent: list[Sent] = []

    def send(self, turn: int) -> None:
        """Send a batch of numbers."""
        first = turn * self._batch
        some = [
            Sent(RunId(new_id()), (CallId(new_id()), CallId(new_id()))) for _ in range(self._batch)
        ]
        self.sent += some
        messages = [
            Outgoing(
                queue=f"chaos.{side}.give",
                message=Message(id=id_, run_id=sent.run, body=str(first + offset).encode()),
            )
            for offset, sent in enumerate(some)
            for side, id_ in zip(SIDES, sent.ids, strict=True)
        ]
        try:
            self.control.broker.publish(messages, timeout=60)
        except PublishFailed as error:
            for sent in some:
                sent.accepted |= set(sent.ids) - error.reasons.keys()
        except Unavailable:
            for sent in some:
                sent.is_unknown = True
        else:
            for sent in some:
                sent.accepted |= set(sent.ids)

    def count_accepted(self) -> int:
        """Return how many pairs may be made of the numbers that both sources accepted."""
        return SIZE * sum(sent.is_whole() for sent in self.sent)


def are_joined(control: Control, producer: Numbers) -> bool:
    """Tell whether there are as many pairs as must be."""
    return all(count_finished(control, socket) >= producer.count_accepted() for socket in JOINS)


def count_finished(control: Control, socket: str) -> int:
    """Return how many calls of a socket ended well."""
    call_filter = CallFilter(socket=socket, status=(CallStatus.FINISHED,), limit=1)
    return control.store.traffic.calls.page(call_filter)[1]


def drain(control: Control) -> None:
    """Wait until nothing is on its way any more: repeats that come late must be counted, too."""
    sockets = [*(f"{side}.give" for side in SIDES), *JOINS]
    plugs = [side + join.partition(".")[2] for side in SIDES for join in JOINS]
    until(lambda: idle(control, [f"chaos.{name}" for name in sockets + plugs]), "all is quiet")


def judge(control: Control, producer: Numbers, journal: Path) -> Verdict:
    """Look at every pair of each join: what was used twice, what never, what must not meet."""
    given = [whole_sides(control, sent) for sent in producer.sent]
    verdict = Verdict(accepted=producer.count_accepted())
    verdict.unknown = SIZE * sum(sent.is_unknown for sent in producer.sent)
    for number, sent in enumerate(producer.sent):
        verdict.lost += [f"{i} ({number})" for i in sent.accepted - given[number]]
    for join in JOINS:
        pairs = pairs_of(control, producer, join)
        strange = [pair for pair in pairs if not fits(join, pair)]
        verdict.wrong += [f"{join}: {pair}" for pair in strange]
        used = Counter(value for pair in pairs for value in pair)
        verdict.doubled += [f"{join}: {value}" for value, times in used.items() if times > 1]
        missing = expected_pairs(join, producer.sent, given) - len(pairs)
        verdict.lost += [f"{join}: a pair"] * missing
    executed = Counter(journal.read_text().split()) if journal.exists() else Counter()
    verdict.executions = executed.total()
    verdict.again = executed.total() - len(executed)
    return verdict


def whole_sides(control: Control, sent: Sent) -> set[CallId]:
    """Return which of the two sources gave its values."""
    found = control.store.traffic.calls.outcomes(sent.ids)
    return {call.id for call, _ in found if call.status is CallStatus.FINISHED}


def expected_pairs(join: str, sent: Sequence[Sent], given: Sequence[set[CallId]]) -> int:
    """Return how many pairs there must be: by run where both sides are there, else as many as fit."""
    if join == "pair.run":
        return SIZE * sum(len(sides) == len(SIDES) for sides in given)
    lefts = sum(sent.ids[0] in sides for sent, sides in zip(sent, given, strict=True))
    rights = sum(sent.ids[1] in sides for sent, sides in zip(sent, given, strict=True))
    return SIZE * min(lefts, rights)


def pairs_of(control: Control, producer: Numbers, join: str) -> list[Pair]:
    """Return the pairs that a join made; each is in one of the runs that were sent."""
    return [
        (tuple(left), tuple(right))
        for sent in producer.sent
        for _, result in control.store.traffic.calls.results_of(sent.run, [join])
        for left, right in [json.loads(result.body)]
    ]


def fits(join: str, pair: Pair) -> bool:
    """Tell whether two values may meet."""
    (left, one, _), (right, other, _) = pair
    return (left, right) == SIDES and (join != "pair.run" or one == other)


JOINED = Trial({*SIDES, "pair"}, 100.0, applied(recipe), Numbers, are_joined, drain, judge)

"""Messages that go through three stages while things are killed: each must arrive, once."""

import contextlib
from dataclasses import dataclass, field
from pathlib import Path

from flowctl.errors import PublishFailed, Unavailable
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from tests.chaos import checker
from tests.chaos.checker import Verdict
from tests.chaos.runner import Producer, Trial, applied, idle
from tests.support.cluster import until

STAGES = ("one", "two", "three")
PLUGS = ["one.step-two.step", "two.step-three.step"]
SOURCE = """
import os
JOURNAL = os.environ["JOURNAL"]
def step(n, context=None):
    file = os.open(JOURNAL, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.write(file, (context.call_id + "\\n").encode())
    os.close(file)
    return n
"""


def recipe(journal: Path, concurrency: int) -> str:
    """Return three stages in a row whose function notes each execution in `journal`."""
    code = "\n".join("        " + line for line in SOURCE.strip().splitlines())
    parts = [
        f"  {name}:\n    source:\n      code: |\n{code}\n    cpus: {concurrency}\n"
        f"    env: {{JOURNAL: '{journal}'}}\n    sockets: {{step: step}}\n"
        for name in STAGES
    ]
    plugs = "plugs:\n  - one.step -> two.step\n  - two.step -> three.step\n"
    return f"version: 1\nnetwork: chaos\nprocessors:\n{''.join(parts)}{plugs}"


@dataclass(slots=True)
class Sent:
    """What the producer knows of its messages: id to number."""

    accepted: dict[str, int] = field(default_factory=dict)
    unknown: dict[str, int] = field(default_factory=dict)


class Batches(Producer):
    """Publishes batches of numbers and notes what was confirmed."""

    noun = "messages"

    def __init__(self, control: Control, rate: float, batch: int = 20) -> None:
        super().__init__(control, batch / rate)
        self._batch = batch
        self.sent = Sent()

    def send(self, turn: int) -> None:
        """Publish one batch."""
        first = turn * self._batch
        numbers = {new_id(): first + i for i in range(self._batch)}
        messages = [
            Outgoing(
                queue="chaos.one.step",
                message=Message(id=CallId(i), run_id=RunId(i), body=str(n).encode()),
            )
            for i, n in numbers.items()
        ]
        try:
            self.control.broker.publish(messages, timeout=60)
        except PublishFailed as error:
            self.sent.accepted |= {i: n for i, n in numbers.items() if i not in error.reasons}
        except Unavailable:
            self.sent.unknown |= numbers
        else:
            self.sent.accepted |= numbers

    def count_accepted(self) -> int:
        """Return how many messages the broker confirmed."""
        return len(self.sent.accepted)


def count_finished(control: Control) -> int:
    """Return how many calls of the last stage ended well."""
    with contextlib.suppress(Unavailable):
        call_filter = CallFilter(socket="three.step", status=(CallStatus.FINISHED,), limit=1)
        return control.store.traffic.calls.page(call_filter)[1]
    return 0


def drain(control: Control) -> None:
    """Wait until nothing is on its way any more: repeats that come late must be counted, too."""
    queues = [f"chaos.{s}.step" for s in STAGES] + [f"chaos.{p}" for p in PLUGS]
    until(lambda: idle(control, queues), "the queues are empty")


def results(control: Control) -> list[tuple[str, int]]:
    """Return (call id, value) of every result of the last stage."""
    found, offset = [], 0
    while True:
        page, _ = control.store.traffic.calls.page(
            CallFilter(
                socket="three.step", status=(CallStatus.FINISHED,), limit=1000, offset=offset,
                ascending=True,
            )
        )  # fmt: skip
        if not page:
            return found
        stored = control.store.traffic.calls.small_results([call.id for call in page], most=20)
        bodies = {result.call_id: result.body for result in stored}
        found += [(call.id, int(bodies[call.id])) for call in page]
        offset += len(page)


def has_ended(control: Control, producer: Batches) -> bool:
    """Tell whether there are as many results as messages were accepted."""
    return count_finished(control) >= producer.count_accepted()


def judge(control: Control, producer: Batches, journal: Path) -> Verdict:
    """Compare what was sent with what came out."""
    sent = producer.sent
    return checker.judge(sent.accepted, sent.unknown, results(control), PLUGS, journal)


MESSAGES = Trial(set(STAGES), 100.0, applied(recipe), Batches, has_ended, drain, judge)

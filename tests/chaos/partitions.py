"""Calls with limits while things are killed: no limit is exceeded, the order holds, and no partition stays blocked.

The functions keep a ledger. Each locks one of as many files as its limit allows, and notes it if all are locked: the
kernel ends a lock with its process, so the proof does not depend on flowctl or on clocks.
"""

from collections import Counter
from pathlib import Path

from flowctl.errors import PublishFailed, Unavailable
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.queues import queues
from tests.chaos.checker import Verdict
from tests.chaos.runner import Producer, Trial, applied
from tests.support.cluster import until

QUEUES = ("chaos.one.ordered", "chaos.one.shared", "chaos.two.shared")
ACCOUNTS = 3
SOURCE = """
import fcntl, os, time
LEDGER = os.environ["LEDGER"]
def note(line):
    with open(LEDGER, "a") as ledger:
        ledger.write(line + "\\n")
def run(limit, places, value):
    for place in range(places):
        with open(f"{LEDGER}.{limit}.{value['account']}.{place}", "w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            note(f"{limit} {value['account']} {value['n']}")
            return time.sleep(0.01)
    note(f"exceeded {value['account']} {value['n']}")
def ordered(value, context):
    run("ordered", 1, value)
    if value["n"] % 50 == 0 and context.attempt == 1:
        raise ValueError("once")
def shared(value):
    run("shared", 2, value)
"""


def recipe(ledger: Path, concurrency: int) -> str:
    """Return two processors, of which the first has a worker on each of two agents."""
    code = "\n".join("        " + line for line in SOURCE.strip().splitlines())
    common = (
        f"    source:\n      code: |\n{code}\n    env: {{LEDGER: '{ledger}'}}\n"
        "    retry: {max: 20, backoff: 10ms, cap: 50ms}\n    sockets:\n"
        "      shared: {limit: {by: account, concurrency: 2, name: crm}, fair: {by: n}}\n"
    )
    pinned = "".join(
        f"  on-{agent}: {{processor: one, agent: {agent}, concurrency: {concurrency}}}\n"
        for agent in ("a1", "a2")
    )
    return (
        f"network: chaos\nprocessors:\n  one:\n{common}"
        "      ordered: {limit: {by: account, concurrency: 1}}\n"
        f"  two:\n    concurrency: {concurrency}\n{common}deployments:\n{pinned}"
    )


class Updates(Producer):
    """Publishes numbered values for some accounts to all sockets."""

    noun = "calls"

    def __init__(self, control: Control, rate: float, batch: int = 36) -> None:
        super().__init__(control, batch / rate)
        self._batch = batch
        self.accepted: set[int] = set()

    def send(self, turn: int) -> None:
        """Publish one batch."""
        numbers = {new_id(): turn * self._batch + i for i in range(self._batch)}
        messages = [
            Outgoing(queue=QUEUES[n % 3], message=Message(_body(n), id=CallId(i), run_id=RunId(i)))
            for i, n in numbers.items()
        ]
        try:
            self.control.broker.publish(messages, timeout=60)
        except PublishFailed as error:
            self.accepted |= {n for i, n in numbers.items() if i not in error.reasons}
        except Unavailable:
            pass
        else:
            self.accepted |= set(numbers.values())

    def count_accepted(self) -> int:
        """Return how many messages the broker confirmed."""
        return len(self.accepted)


def _body(number: int) -> bytes:
    return b'{"account": %d, "n": %d}' % (number // 3 % ACCOUNTS, number)


def has_ended(control: Control, producer: Updates) -> bool:
    """Return whether as many calls have finished as were accepted."""
    finished = CallFilter(status=(CallStatus.FINISHED,), limit=1)
    return control.store.traffic.calls.page(finished)[1] >= producer.count_accepted()


def drain(control: Control) -> None:
    """Wait until no call is queued, held or running."""
    until(lambda: not queues.count_waiting(control, QUEUES), "no partition is blocked")


def judge(_control: Control, producer: Updates, ledger: Path) -> Verdict:
    """Read the ledger. A call may run again after a kill, but not after the next one of its partition has begun."""
    wrong: list[str] = []
    runs: Counter[int] = Counter()
    last: dict[str, int] = {}
    for limit, account, text in map(str.split, ledger.read_text().splitlines()):
        runs[number := int(text)] += 1
        if limit == "exceeded":
            wrong.append(f"{number} exceeded the limit of account {account}")
        elif limit == "ordered" and number in producer.accepted:
            if number < last.get(account, 0):
                wrong.append(f"{number} ran after {last[account]}")
            last[account] = number
    lost = list(map(str, sorted(producer.accepted - runs.keys())))
    again = sum(count - 1 for number, count in runs.items() if number % 150)  # those fail once
    return Verdict(
        len(producer.accepted), lost=lost, wrong=wrong, executions=runs.total(), again=again
    )


PARTITIONS = Trial({"one", "two"}, 200.0, applied(recipe), Updates, has_ended, drain, judge)

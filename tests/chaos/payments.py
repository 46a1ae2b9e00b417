"""Kills things while payments race the steps that wait for them, and the timeouts of both.

Each invoice has a run that waits twice in a row. Its payment is sent before, during or after these
waits, and some are sent twice. A payment must be booked once by the run of its invoice, or else
fail as `undelivered`, and its own outcome must say which of these has happened. A payment that
was accepted before a timeout must be booked, also if all daemons were down then, and a later one must not.
"""

import contextlib
import heapq
import json
import time
from collections import Counter
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path
from random import Random

from flowctl.errors import FlowError
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import SendOptions
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, outcomes
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from tests.chaos.checker import Verdict
from tests.chaos.runner import Producer, Trial, idle
from tests.support.cluster import Cluster, until

CODE = """
from dataclasses import dataclass
from flowctl import App, Composition

app = App("chaos", concurrency=2)

@dataclass
class Payment:
    invoice: int

paid = app.event("paid", Payment, by="invoice", keep="4s")

@app.task
def dun(invoice: int) -> Composition[str]:
    return paid.wait(invoice, timeout="3s").then(settle, invoice, 1)

@app.task
def settle(payment: Payment | None, invoice: int, wait: int) -> Composition[str] | str:
    if payment:
        return book.s(payment.invoice, wait)
    return paid.wait(invoice, timeout="3s").then(settle, invoice, 2) if wait == 1 else "unpaid"

@app.task
def book(invoice: int, wait: int) -> str:
    return f"{invoice} {wait}"
"""
DUN, PAID, WAIT = "tasks.dun", "events.paid", "events.wait_for_paid"
_OFFSETS = (-7.0, 14.0)
"""The seconds from the start of a run to its payment."""
_TIMEOUT, _KEEP = timedelta(seconds=3), timedelta(seconds=4)
_MARGIN = timedelta(seconds=0.05)
_DOWNTIME = 8.0


@contextlib.contextmanager
def deploy(cluster: Cluster, _journal: Path) -> Iterator[None]:
    """Apply the app."""
    project = cluster.home / "billing"
    project.mkdir()
    (project / "billing.py").write_text(CODE)
    with contextlib.chdir(project):
        cluster.flowctl("apply", "billing:app", "-y")
    yield


class Invoices(Producer):
    """Starts runs and sends their payments; it repeats each send until the send is accepted."""

    noun = "payments"

    def __init__(self, control: Control, rate: float) -> None:
        super().__init__(control, 1 / rate)
        self._random = Random(0)
        self._sockets: dict[str, Socket] = {
            name: sockets.find(control, f"chaos/{name}") for name in (DUN, PAID)
        }
        self._due: list[tuple[float, str, int]] = []
        self._planned = 0
        self.ids: dict[str, dict[int, CallId]] = {DUN: {}, PAID: {}}
        self.accepted_at: dict[int, datetime] = {}
        """When the first send of each payment has returned."""

    def run(self) -> None:
        """Send until told to stop, and then the rest of each invoice."""
        super().run()
        while self._due:
            time.sleep(0.05)
            self._send_due()

    def send(self, turn: int) -> None:
        """Plan the sends for one invoice, and make those that are due."""
        start = time.monotonic() - _OFFSETS[0]
        heapq.heappush(self._due, (start, DUN, turn))
        for _ in range(self._random.choice((1, 1, 2))):
            heapq.heappush(self._due, (start + self._random.uniform(*_OFFSETS), PAID, turn))
        self._planned += 1
        self._send_due()

    def _send_due(self) -> None:
        with contextlib.suppress(FlowError):  # an outage; the send stays due
            while self._due and self._due[0][0] <= time.monotonic():
                _, name, invoice = self._due[0]
                value = calls.json_payload(
                    json.dumps({"invoice": invoice} if name == PAID else invoice)
                )
                options = SendOptions(key=str(invoice))
                sent = calls.send(self.control, self._sockets[name], [value], options)
                self.ids[name][invoice] = sent[0]
                if name == PAID:
                    self.accepted_at.setdefault(invoice, self.control.clock.now())
                heapq.heappop(self._due)

    def count_accepted(self) -> int:
        """Return the number of payments; each is sent before the producer ends."""
        return self._planned


def have_ended(control: Control, producer: Invoices) -> bool:
    """Tell whether all runs and payments have an outcome."""
    ids = [call_id for by_invoice in producer.ids.values() for call_id in by_invoice.values()]
    return len(outcomes.outcomes(control, ids)) == len(ids)


def drain(control: Control) -> None:
    """Wait until nothing is on its way any more."""
    queues = [socket.queue for socket in control.store.flows.sockets("chaos")]
    until(lambda: idle(control, queues), "all is quiet")


def judge(control: Control, producer: Invoices, _journal: Path) -> Verdict:
    """Compare the bookings of each invoice with the outcome of its payment."""
    verdict = Verdict(accepted=producer.count_accepted())
    runs, payments = producer.ids[DUN], producer.ids[PAID]
    answers = outcomes.outcomes(control, [*runs.values(), *payments.values()])
    for invoice, run in runs.items():
        results = control.store.traffic.calls.results_of(RunId(run), ["tasks.book"])
        booked = [json.loads(result.body) for _, result in results]
        payment = answers.get(payments[invoice])
        if payment is None or run not in answers:
            verdict.lost.append(f"invoice {invoice}: the run or the payment has not ended")
        elif len(booked) > 1:
            verdict.doubled.append(f"invoice {invoice}: {booked}")
        elif answers[run].status is not CallStatus.FINISHED:
            verdict.wrong.append(f"invoice {invoice}: {answers[run].failure}")
        elif problem := _wrong_time(control, producer, invoice, is_booked=bool(booked)):
            verdict.wrong.append(f"invoice {invoice}: {problem}")
        elif payment.failure and payment.failure.type == "undelivered" and not booked:
            verdict.ends["undelivered"] += 1
        elif _is_booked(invoice, booked) and payment.result and run in payment.result.body.decode():
            verdict.ends[f"booked after wait {booked[0][-1]}"] += 1
        else:
            verdict.wrong.append(
                f"invoice {invoice}: booked {booked}, but the payment is {payment}"
            )
    recorded = control.store.traffic.calls.page(CallFilter(socket=PAID, limit=1_000_000))[0]
    extra = Counter(call.id for call in recorded) - Counter(payments.values())
    verdict.doubled += [f"payment {call_id} is a repeat" for call_id in extra]
    return verdict


def _wrong_time(control: Control, producer: Invoices, invoice: int, *, is_booked: bool) -> str:
    """Return how the waits of an invoice contradict the time at which its payment was sent."""
    recorded = control.store.traffic.calls
    payment = recorded.get(producer.ids[PAID][invoice])
    run_calls = recorded.run(RunId(producer.ids[DUN][invoice]))
    waits = sorted((call for call in run_calls if call.socket == WAIT), key=_timeout_of)

    if is_booked and payment.sent_at > _timeout_of(waits.pop()) + _MARGIN:
        return "it was sent too late, but is booked"
    for wait in waits:
        is_in_time = producer.accepted_at[invoice] < _timeout_of(wait) - _MARGIN
        if is_in_time and wait.received_at < payment.received_at + _KEEP - _MARGIN:
            return f"it was accepted in time, but wait {wait.id} has timed out"
    return ""


def _timeout_of(wait: Call) -> datetime:
    return wait.received_at + _TIMEOUT


def _is_booked(invoice: int, booked: list[str]) -> bool:
    return bool(booked) and booked[0].startswith(f"{invoice} ")


PAYMENTS = Trial({"tasks", "events"}, 10.0, deploy, Invoices, have_ended, drain, judge, _DOWNTIME)

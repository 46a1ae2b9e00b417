"""After the last rest, a tenant is removed by stored requests, while its calls are on their way.

No function may start for a send before the requests, and nothing of such a send stays on record.
Another tenant, and a later send of the same tenant, are not concerned.

A local run draws no duplicates meanwhile. Only its record shows that a call has ended, so a duplicate that arrives after the
deletion gets a new one.
"""

from collections.abc import Iterator
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING
from unittest.mock import patch

from agentd.local.delivery_order import DrawnOrder
from flowctl.client.values import payload
from flowctl.model.calls.messages import SendOptions
from flowctl.model.calls.tag_requests import TagAction
from flowctl.services.calls import calls
from flowctl.services.networks import sockets
from flowctl.services.runs import tag_requests
from tests.simulation import values
from tests.simulation.graph import Flow
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial

if TYPE_CHECKING:
    from tests.simulation.course import Runtime

SEQUEL = "remove a tenant"
_FIRST_NUMBER = 200


def with_removal(flow: Flow) -> Flow:
    return replace(flow, sequel=SEQUEL)


def violations(runtime: Runtime, trial: Trial) -> Iterator[Violation]:
    entry = trial.flow.nodes["s0"]
    if entry.kind != "task" or {"queue", "debounce", "arguments", "limit"} & entry.keys.keys():
        return
    control = runtime.control.for_user("cli", "flowctl")
    socket = sockets.find(control, trial.address(entry.name))
    random = Random(f"requests/{trial.flow.seed}")
    numbers = iter(range(_FIRST_NUMBER, _FIRST_NUMBER + 10))

    def send(tenant: str) -> str:
        delay = random.choice((0.0, trial.layout.durations["delay"]))
        options = SendOptions(delay=delay, tags=(f"tenant={tenant}",))
        body = payload(values.first_value(next(numbers), 0))
        return calls.send(control, socket, [body], options)[0]

    removed = {send("gone") for _ in range(3)}
    kept = {send("other")}
    for action in TagAction:
        tag_requests.store(control, action, ("tenant=gone",), force=False)
    kept.add(send("gone"))
    with patch.object(DrawnOrder, "is_repeated", lambda _order: False):
        runtime.come_to_rest([trial])

    started = {attempt.run for attempt in trial.ledger.read()}
    recorded = {call.run_id for call in control.store.traffic.calls.of_runs([*removed, *kept])}
    if started & removed and not trial.flow.cluster:  # a worker may be faster than the request
        yield Violation("a call starts after the cancellation of its tag", entry.name)
    if recorded & removed:
        yield Violation("a removed tenant stays on record", entry.name)
    if not kept <= started & recorded:
        yield Violation("a request ends other work", entry.name)
    if control.store.traffic.tag_requests.unfinished():
        yield Violation("a request does not end", entry.name)

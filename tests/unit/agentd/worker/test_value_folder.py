"""Which large values of an outcome the worker stores."""

import json
from datetime import UTC, datetime

from agentd.worker.call.routing import CallEnd
from agentd.worker.call.sent_calls import Send
from agentd.worker.executors.value_folder import ids_of
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value


def test_a_failure_keeps_the_values_of_its_calls_and_its_retry() -> None:
    ids = [letter * 32 for letter in "abc"]
    result, sent, again = (json.dumps({"data": {"$flowctl": id_}}) for id_ in ids)
    now = datetime(2026, 1, 1, tzinfo=UTC)
    outcome = CallEnd(now, now, 0.0, Value(result.encode()), sends=(Send("a.x", "", 0, sent),))
    assert ids_of(outcome) == ids[:2]
    outcome.failure, outcome.retry = Failure(type="Retry", message=""), Send("a.x", "", 0, again)
    assert ids_of(outcome) == ids[1:]

"""Runs calls of one version of a processor alone: nothing follows, and nothing is recorded.

`comparison.py` uses it for `flowctl plan --against`.
"""

import base64
from collections.abc import Mapping, Sequence
from copy import copy
from typing import Any

import msgspec

from agentd.execution.variables import executor_variables
from agentd.local.debugger_clock import debugger_clock
from agentd.local.local_control import LocalControl
from agentd.local.local_queue import LocalQueue
from agentd.local.processor_runner import load_apart
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.masking import Mask
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.commits import Commit
from flowctl.base import decoding
from flowctl.errors import TooLarge
from flowctl.model.addresses import SocketName
from flowctl.model.calls import composition_outlines
from flowctl.model.calls.canvas import Composed
from flowctl.model.calls.comparisons import MAX_VALUE
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.output_differences import RESULT, YIELDED, Outputs
from flowctl.model.calls.values import JSON, Value
from flowctl.model.local_run import LocalRunRequest
from flowctl.portable.formats.references import KEY, full_size
from flowctl.portable.tasks.steps import COMPOSITION
from flowctl.services.values.payloads import self_contained

_LEAST_LOAD_LIMIT = 30.0
_BATCH_LIMITS = 3
"""Time limits after which the remaining parts of a batch that hangs or crashes fail like it."""
_HOME = tuple(
    f"FLOWCTL_{name}" for name in ("CONTEXT", "STATE", "BROKER", "SSH", "DATA", "CONFIG", "RUN")
)


class SingleCalls(LocalQueue):
    """One executor; calls are admitted as in a worker, but their outcomes are only returned."""

    def __init__(
        self,
        local: LocalControl,
        run_request: LocalRunRequest,
        processor: str,
        variables: Mapping[str, str],
    ) -> None:
        """Build the environment and load the code; for errors, see `load_runners`."""
        # A program that runs `flowctl` finds the private home, not the cluster of the user.
        control = local.control
        settings = control.settings.environment()
        variables = {**{name: settings[name] for name in _HOME}, **variables}
        limit = max(run_request.seconds, _LEAST_LOAD_LIMIT)
        self.runner = load_apart(control, run_request.network, processor, variables, limit)

        super().__init__(
            local, [self.runner], LocalRunRequest(network=run_request.network, begin=())
        )

        self.sockets = {socket.name: socket for socket in self.runner.assignment.sockets}
        keys = str(control.settings.secret_keys)
        self.mask = Mask(executor_variables(self.runner.assignment, keys).secrets)
        self._moved = run_request.comparison.moved if run_request.comparison else {}
        self._outcomes: dict[str, CallEnd] = {}
        self._limit_of_calls = self._batch_end = 0.0
        self._failed: CallEnd | None = None
        """The last failure in the present `call`; remaining calls get it after `_batch_end`."""

    def call(self, socket: SocketName, messages: Sequence[Message], limit: float) -> list[CallEnd]:
        """Return the outcomes of calls, which may take `limit` seconds together.

        Raises:
            Refused: the code cannot be loaded again after a crash.
        """
        self._limit_of_calls = limit
        self._failed = None
        self._batch_end = debugger_clock.monotonic() + _BATCH_LIMITS * limit
        queue = self.sockets[socket].queue
        self._broker.publish_when_room(Outgoing(queue=queue, message=sent) for sent in messages)
        self.run()
        return [self._outcomes.pop(message.id) for message in messages]

    def _run(self, call: ActiveCall) -> CallEnd:
        now = debugger_clock.monotonic()
        if self._failed and now > self._batch_end:
            return copy(self._failed)
        self.runner.end = now + self._limit_of_calls
        if (outcome := super()._run(call)).failure:
            self._failed = outcome
        return outcome

    def _commit_of(self, call: ActiveCall, outcome: CallEnd) -> Commit:
        self._outcomes[call.message.id] = outcome
        return super()._commit_of(call, outcome)  # it fails a call whose outputs cannot be sent

    def _record(self, commits: list[Commit]) -> None:
        """Record nothing."""

    def _publish_committed(self, outgoing: Sequence[Outgoing]) -> None:
        """Drop what a running task of Celery has sent."""

    def outputs(self, outcome: CallEnd) -> Outputs:
        """Return all that a call produced; sockets that the plan moves have their new names.

        Raises:
            TooLarge: it is over `MAX_VALUE`.
        """
        if output_size(outcome) > MAX_VALUE:
            raise TooLarge(f"the output is over {MAX_VALUE >> 20} MiB")

        values = outcome.outputs or ()
        sent = [
            {
                "to": self._moved.get(send.socket, send.socket),
                "arguments": self._decode_arguments(send.arguments),
                **{key: getattr(send, key) for key in ("key", "delay", "priority", "lifetime")},
            }
            for send in outcome.sends
        ]

        is_composition = outcome.result.content_type == COMPOSITION
        program = decoding.decode(outcome.result.body, Composed).program if is_composition else None
        return {
            RESULT: None if is_composition else self.decode(outcome.result),
            **composition_outlines.outputs_of(program, self._decode_arguments, self._moved),
            YIELDED: [self.decode(value) for value in values],
            "(plugs)": [value.plug for value in values if value.plug],
            "(routes)": sorted(outcome.routes or ()),
            "(sent)": sent,
        }

    def _decode_arguments(self, text: str) -> Any:
        return self.decode(Value(text.encode()))

    def decode(self, value: Value) -> Any:
        """Return a value with the content of the large values in it; bytes become a reference."""
        value = self_contained(self._control, value)
        try:
            if value.content_type == JSON:
                return decoding.json_value(value.body)
            if value.content_type.startswith("text/"):
                return value.body.decode()
        except msgspec.MsgspecError, UnicodeError:
            pass
        data = base64.b64encode(value.body).decode()
        return {KEY: "", "type": "bytes", "size": len(value.body), "data": data}


def output_size(outcome: CallEnd) -> int:
    """Return the bytes of all that a call produced."""
    bodies = [value.body for value in (outcome.result, *(outcome.outputs or ()))]
    return sum(map(full_size, [*bodies, *(send.arguments.encode() for send in outcome.sends)]))

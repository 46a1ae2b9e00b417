"""Samples of the recorded calls of a socket.

They are written, with their large values, to where a private run reads them.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import msgspec
from msgspec.structs import replace

from flowctl.base.text.formatting import duration
from flowctl.errors import Misconfigured, NotFound, TooLarge
from flowctl.model.addresses import SocketName, processor_of, socket_name
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.comparisons import MAX_BYTES, MAX_VALUE, CallFinding, ComparedCall, Effect
from flowctl.model.calls.messages import NOT_DUE, Message, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.states import CallStatus
from flowctl.portable.formats.references import full_size, ids_in
from flowctl.services.control import Control
from flowctl.services.values.stores import current_store
lazy from flowctl.services.calls import schedules
lazy from flowctl.services.records import call_pages
lazy from flowctl.services.values import transfers

_PAGE = 50
_MOST_STREAMED = 10_000
"""Values of a stream that are read from its record."""
_UNRECORDED = "the input is not recorded"


def choose(
    control: Control, network: str, socket: str, since: datetime, size: int
) -> tuple[list[Call], int]:
    """Return a sample of the calls that a socket ran, also under former names, and their number."""
    which = CallFilter(
        network=network,
        processor=processor_of(SocketName(socket)),
        socket=socket,
        since=since,
        status=(CallStatus.FINISHED, CallStatus.FAILED),
    )
    sample = control.store.call_samples.draw(which, size)
    ids = [call.id for call in sample.calls]
    ended = control.store.traffic.calls.ended_calls(ids)
    calls: dict[str, Call] = {call.id: call for call in ended}
    return [calls[name] for name in ids if name in calls], sample.total


class SampleWriter:
    """Writes the calls of one socket for the private homes of a comparison."""

    def __init__(
        self,
        control: Control,
        homes: Sequence[Control],
        applied: NetworkSpec,
        socket: SocketName,
        seconds: float,
    ) -> None:
        self._control = control
        self._homes = homes
        self._socket = socket
        self._seconds = seconds
        specs = {
            socket_name(processor.name, spec.name): spec
            for processor in applied.processors
            for spec in processor.sockets
        }
        self._is_stream = specs[socket].stream
        self._has_schedules = any(spec.schedule for spec in specs.values())
        self._bytes = 0
        self._copied: set[str] = set()

    def write(
        self, calls: Sequence[Call], file: Path, on_page: Callable[[], object]
    ) -> list[CallFinding]:
        """Write the calls that can run, and return findings for the others."""
        records = self._control.store.traffic.calls
        untried = []

        with file.open("wb") as lines:
            for page in call_pages.by_input_size(self._control, calls, _PAGE):
                on_page()
                ids = [call.id for call in page]
                inputs = records.inputs(ids)
                results = {call.id: result for call, result in records.outcomes(ids)}

                for call in page:
                    sampled = self._sampled(call, inputs.get(call.id), results.get(call.id))
                    if isinstance(sampled, ComparedCall):
                        lines.write(msgspec.json.encode(sampled) + b"\n")
                        continue
                    untried.append(
                        CallFinding(
                            socket=self._socket,
                            call=call.id,
                            input="",
                            effect=Effect.UNTRIED,
                            reason=sampled,
                        )
                    )

        return untried

    def _sampled(self, call: Call, given: Value | None, result: Value | None) -> ComparedCall | str:
        """Return a call as it runs again, or why it cannot."""
        if reason := _why_no_outcome(call):
            return reason
        if given is None:
            return _UNRECORDED
        if (call.duration or 0.0) > self._seconds:
            return f"the call took longer than the time limit of {duration(self._seconds)}"
        try:
            self._take(call.network, [given], "input")
        except TooLarge as error:
            return error.message
        except NotFound, Misconfigured:
            return "the large input is no longer stored, or cannot be read on this machine"
        return self._with_outcome(call, given, result)

    def _with_outcome(self, call: Call, given: Value, result: Value | None) -> ComparedCall:
        due = schedules.due_of(self._control, call) if self._has_schedules else NOT_DUE
        message = Message.first(call.id, given, SendOptions(run_id=call.run_id).with_due(due))
        compared = ComparedCall(
            message=replace(message, parent=call.parent, attempt=call.attempt),
            has_failed=call.status is CallStatus.FAILED,
            duration=call.duration or 0.0,
        )

        if result is not None and not compared.has_failed:
            values = self._streamed(call) if self._is_stream else None
            with suppress(TooLarge, NotFound, Misconfigured):
                self._take(call.network, [result, *(values or ())], "result")
                return replace(
                    compared, result=Value(result.body, result.content_type), values=values
                )

        return compared

    def _streamed(self, call: Call) -> tuple[Value, ...] | None:
        """Return all values of a stream; None if they are not all recorded, or too many."""
        streams = self._control.store.traffic.streams
        values = list[Value]()
        length = streams.passed([call.id])[call.id].count
        while len(values) < length <= _MOST_STREAMED and _size(values) <= MAX_VALUE:
            if not (page := streams.page([call.id], len(values))[0]):
                break
            values += page
        return tuple(values) if len(values) == length else None

    def _take(self, network: str, values: Sequence[Value], noun: str) -> None:
        """Count the bytes of values, and copy the stored ones that they refer to into the homes."""
        if (size := _size(values)) > MAX_VALUE:
            raise TooLarge(f"the {noun} is over {MAX_VALUE >> 20} MiB")
        if self._bytes + size > MAX_BYTES:
            raise TooLarge(f"the sample has reached {MAX_BYTES >> 30} GiB")
        self._bytes += size
        for value_id in {name for value in values for name in ids_in(value.body)} - self._copied:
            file = self._homes[0].settings.paths.run / value_id
            transfers.get(self._control, value_id, file, may_link=False)
            for home in self._homes:
                transfers.put(home, current_store(home), network, file)
            file.unlink(missing_ok=True)
            self._copied.add(value_id)


def _size(values: Iterable[Value]) -> int:
    return sum(full_size(value.body) for value in values)


def _why_no_outcome(call: Call) -> str:
    """Return why the record of a call is not the outcome of its function; empty if it is."""
    if call.fails_with_step:
        return "the call failed with a step of its composition"
    if call.failure and call.failure.type != "schema" and not call.duration:
        return "the call ended before its function started"
    return ""

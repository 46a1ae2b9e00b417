"""Runs recorded inputs with the new and the applied code of a processor, and writes what differs.

This is the run of `flowctl plan --against`. Both versions take turns, so that they are timed under
the same conditions. If the applied code may not run, or fails, the record of the call stands for
it.

If the outputs differ, the applied code runs again in a further executor; the new code does if the
record stood for the applied one. Fields that differ between two runs of the same code, such as a
time or a random ID, are *noise*.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import cache
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from agentd.local.local_control import LocalControl, open_local
from agentd.local.single_calls import SingleCalls, output_size
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors.value_folder import ids_of
from flowctl.base import decoding
from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import load
from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import duration
from flowctl.errors import FlowError, Malformed, NotFound, TooLarge
from flowctl.model.calls.comparisons import (
    MAX_BYTES,
    CallFinding,
    ComparedCall,
    Effect,
    SocketNote,
    SocketSample,
)
from flowctl.model.calls.composition_outlines import OUTLINE
from flowctl.model.calls.error_locations import location_of
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.output_differences import (
    RESULT,
    YIELDED,
    Outputs,
    changes,
    differences,
    shortened,
)
from flowctl.model.local_run import LocalRunRequest
from flowctl.portable.formats.references import full_size
from flowctl.portable.formats.unset_marks import without_marks

_LEAST_LIMIT = 10.0
_SLOWER = 10
"""A call hangs if it takes `_LEAST_LIMIT` seconds, and so many times as long as it did before."""
_MOST_TIMEOUTS = 3
_CLOCK_TICK = 1.05
"""Seconds after which a time of day in a result has changed."""
_MOST_WAITING = 64 << 20
"""Bytes of the outputs that wait for a second run."""
_DETAIL = 200

Write = Callable[[CallFinding | SocketNote], None]


def compare(local: LocalControl, run_request: LocalRunRequest) -> None:
    """Carry out the comparison of a request; `local` is the home with the new code."""
    assert run_request.comparison is not None
    comparison = run_request.comparison
    with ExitStack() as stack:
        findings = stack.enter_context(Path(comparison.findings).open("ab", buffering=0))

        def write(finding: CallFinding | SocketNote) -> None:
            findings.write(msgspec.json.encode(finding) + b"\n")

        @cache
        def start(is_new: bool, is_second: bool) -> SingleCalls:
            """Return the executor of one version; `is_second` is the one for repeated runs."""
            home = (
                local if is_new else stack.enter_context(open_local(load(comparison.applied_home)))
            )
            # Sets have the same order in both versions; records had any, so the new code gets two.
            variables = {"PYTHONHASHSEED": str(1 + (is_new and is_second))}
            version = SingleCalls(home, run_request, comparison.processor, variables)
            stack.callback(version.runner.stop)
            return version

        broken = _load_error(start, True)
        unavailable = _load_error(start, False) if comparison.applied_home else ""
        for sample in comparison.samples:
            write(SocketNote(socket=sample.socket, broken=broken, unavailable=unavailable))
            if not broken:
                sample = replace(sample, runs_applied=sample.runs_applied and not unavailable)
                stopped = _SocketRun(sample, start, write).run(run_request.seconds)
                write(SocketNote(socket=sample.socket, stopped=stopped))


def _load_error(start: Callable[[bool, bool], SingleCalls], is_new: bool) -> str:
    try:
        start(is_new, False)
    except FlowError as error:
        return error.message.partition(" is in error: ")[2] or error.message
    return ""


class _Differing(NamedTuple):
    """A call whose outputs differ, until it has run again."""

    due: float
    group: Sequence[ComparedCall]
    """Its batch, or the call alone."""
    finding: CallFinding
    before: Outputs
    after: Outputs
    size: int


class _SocketRun:
    """Compares the sampled calls of one socket."""

    def __init__(
        self,
        sample: SocketSample,
        start: Callable[[bool, bool], SingleCalls],
        write: Write,
    ) -> None:
        self._clock = SystemClock()
        self._sample = sample
        self._start = start
        self._write = write
        self._new = start(True, False)
        self._old = start(False, False) if sample.runs_applied else None
        self._differing: deque[_Differing] = deque()
        self._group: Sequence[ComparedCall] = ()
        self._timeouts = self._stored_bytes = self._waiting_bytes = 0
        self._due = 0.0
        """When the calls of `_group` may run again."""
        self._slowest = 0.0
        """Of the calls of the applied code on this machine."""

    def run(self, seconds: float) -> str:
        """Run calls for about so many seconds; return why the others did not run."""
        end = self._clock.monotonic() + seconds
        stopped = ""
        try:
            for number, calls in enumerate(self._batches()):
                if stopped := self._reached_limit(end, seconds):
                    break
                self._compare_batch(calls, is_new_first=bool(number % 2))
                self._repeat_differing(_MOST_WAITING)
            self._repeat_differing(0)
        except FlowError as error:
            stopped = shortened(error.message, _DETAIL)
        for differing in self._differing:  # without a second run
            self._write_changes(differing, None)
        return stopped

    def _reached_limit(self, end: float, seconds: float) -> str:
        """Return which limit was reached, or an empty text."""
        if self._timeouts >= _MOST_TIMEOUTS:
            return "too many other calls timed out"
        if self._stored_bytes > MAX_BYTES:
            return f"stopped after {MAX_BYTES >> 30} GiB of large results"
        if self._clock.monotonic() > end:
            return f"the time limit of {duration(seconds)} is over"
        return ""

    def _batches(self) -> Iterator[list[ComparedCall]]:
        """Yield the sampled calls in batches of the socket's size, or one at a time."""
        batch = self._new.sockets[self._sample.socket].spec.batch
        with Path(self._sample.file).open("rb") as lines:
            while group := list(islice(lines, batch.size if batch else 1)):
                yield [decoding.decode(line, ComparedCall) for line in group]

    def _run_calls(self, version: SingleCalls, calls: Sequence[ComparedCall]) -> list[CallEnd]:
        usual = sum(max(call.duration, self._slowest) for call in calls)
        messages = [call.message for call in calls]
        outcomes = version.call(self._sample.socket, messages, max(_LEAST_LIMIT, _SLOWER * usual))
        self._stored_bytes += sum(output_size(outcome) for outcome in outcomes if ids_of(outcome))
        return outcomes

    def _compare_batch(self, calls: Sequence[ComparedCall], *, is_new_first: bool) -> None:
        self._group = calls
        new_outcomes = self._run_calls(self._new, calls) if is_new_first else []
        old_outcomes = self._run_calls(self._old, calls) if self._old else []
        self._slowest = max(
            [self._slowest, *(old.duration for old in old_outcomes if not old.failure)]
        )
        new_outcomes = new_outcomes or self._run_calls(self._new, calls)
        self._due = self._clock.monotonic() + _CLOCK_TICK
        for number, (call, new) in enumerate(zip(calls, new_outcomes, strict=True)):
            self._judge_call(call, old_outcomes[number] if old_outcomes else None, new)

    def _judge_call(self, call: ComparedCall, old: CallEnd | None, new: CallEnd) -> None:
        """Write the finding about one call; `old` is None if the applied code did not run."""
        passed = old if old and not old.failure else None
        finding = CallFinding(
            socket=self._sample.socket,
            call=call.message.id,
            input=shortened(
                self._hide_secrets(without_marks(call.message.body).decode(errors="replace"))
            ),
            effect=Effect.SAME,
            is_beside=passed is not None,
        )

        if call.has_failed and not passed:
            if old and old.failure and new.failure and old.failure.type != new.failure.type:
                reason = shortened(new.failure.type)
                detail = self._describe_failure(new.failure)
                finding = replace(finding, reason=reason, detail=detail)
            self._write(
                replace(finding, effect=Effect.STILL_FAILING if new.failure else Effect.FIXED)
            )
        elif new.failure and old and old.failure:
            detail = self._describe_failure(old.failure)
            self._write(_untried(finding, "the applied code fails here, too", detail))
        elif new.failure:
            self._timeouts += new.failure.type == "timeout"
            reason = shortened(new.failure.type)
            detail = self._describe_failure(new.failure)
            self._write(replace(finding, effect=Effect.FAILING, reason=reason, detail=detail))
        else:
            finding = replace(finding, seconds=((passed or call).duration, new.duration))
            try:
                self._compare_outputs(call, passed, new, finding)
            except (TooLarge, Malformed, NotFound) as error:
                self._write(_untried(finding, shortened(error.message, _DETAIL)))

    def _compare_outputs(
        self, call: ComparedCall, old: CallEnd | None, new: CallEnd, finding: CallFinding
    ) -> None:
        outputs = after = self._new.outputs(new)
        if old and self._old:
            before = self._old.outputs(old)
        elif outputs[OUTLINE] is not None:  # the record has the result of the last step
            self._write(_untried(finding, "the steps of a returned composition are not recorded"))
            return
        elif call.result is None:
            self._write(_untried(finding, "the recorded result is not available"))
            return
        else:
            before = {RESULT: self._new.decode(call.result)}
            if call.values is not None:
                before[YIELDED] = [self._new.decode(value) for value in call.values]
            after = {name: outputs[name] for name in before}

        if next(differences(before, after), None):
            size = 1 + output_size(new) + full_size(call.message.body)  # also empty ones wait
            self._differing.append(_Differing(self._due, self._group, finding, before, after, size))
            self._waiting_bytes += size
        elif not old and _is_result_empty(new, call):
            self._write(_untried(finding, "what it yields, sends or routes is not recorded"))
        else:
            self._write(finding)

    def _repeat_differing(self, most: int) -> None:
        """Run the differing calls again, until the waiting outputs have at most `most` bytes."""
        for _ in poll(_CLOCK_TICK / 10):
            self._repeat_due()
            if self._waiting_bytes <= most:
                return

    def _repeat_due(self) -> None:
        """Run the differing calls again whose time has come, and write their findings."""
        again: dict[str, tuple[SingleCalls, CallEnd]] = {}
        while self._differing and self._differing[0].due <= self._clock.monotonic():
            differing = self._differing[0]
            version = self._start(not differing.finding.is_beside, True)
            if again.get(differing.finding.call, [None])[0] is not version:
                outcomes = zip(
                    differing.group, self._run_calls(version, differing.group), strict=True
                )
                again = {call.message.id: (version, outcome) for call, outcome in outcomes}
            outcome = again[differing.finding.call][1]
            self._write_changes(differing, None if outcome.failure else version.outputs(outcome))
            self._waiting_bytes -= self._differing.popleft().size

    def _write_changes(self, differing: _Differing, again: Outputs | None) -> None:
        first = differing.before if differing.finding.is_beside else differing.after
        noise = differences(first, {name: again[name] for name in first}) if again else iter(())
        field_changes = changes(differing.before, differing.after, noise, self._hide_secrets)
        self._write(replace(differing.finding, effect=Effect.DIFFERENT, changes=field_changes))

    def _hide_secrets(self, text: str) -> str:
        text = self._new.mask.hide_whole(text)
        return self._old.mask.hide_whole(text) if self._old else text

    def _describe_failure(self, failure: Failure) -> str:
        """Return a failure in one line, with the place that raised it."""
        place = location_of(failure.traceback)
        text = shortened(f"{failure.type}: {failure.message}", _DETAIL)
        return f"{text} ({shortened(place)})" if place else text


def _untried(finding: CallFinding, reason: str, detail: str = "") -> CallFinding:
    return replace(finding, effect=Effect.UNTRIED, reason=reason, detail=detail)


def _is_result_empty(outcome: CallEnd, call: ComparedCall) -> bool:
    """Return whether a call produces nothing but what its record lacks."""
    if outcome.routes is not None or outcome.scatter:
        return call.values is None
    return outcome.result.body == b"null" and bool(outcome.outputs or outcome.sends)

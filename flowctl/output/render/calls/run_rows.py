"""The words for the nodes of a run (`model/calls/run_nodes.py`): what each is, and where it is."""

from collections import Counter
from collections.abc import Iterator

from flowctl.base.text.formatting import one_line, plural, printable
from flowctl.model.addresses import address_prefix
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import POLL
from flowctl.model.calls.run_folding import is_mixed
from flowctl.model.calls.run_nodes import LONG_WAITS, NodeKind, Progress, RunNode, TracedRun
from flowctl.model.calls.run_periods import repair_of
from flowctl.model.calls.run_trees import RETRIED
from flowctl.model.calls.runs import RunStatus
from flowctl.model.states import CallStatus
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone, tone_of
from flowctl.output.render.calls.part_names import part_names

_MOST_STEPS = 5
"""Of a chain in a label."""


class RunWords:
    """Describes the nodes of one run."""

    def __init__(self, run: TracedRun) -> None:
        self._run = run
        calls = run.tree.records.calls
        self._is_linked = len({call.network for call in calls}) > 1
        self._has_versions = len({call.version for call in calls} - {0}) > 1
        self._names: dict[RunNode, str] = {}

    def task(self, call: Call) -> str:
        """Return the name of the task of a call."""
        network = address_prefix(call.network) if self._is_linked else ""
        name = self._run.task_names.get((call.network, call.socket), call.socket)
        return printable(network + name)

    def wait(self, call: Call) -> str:
        """Return what a call waits for."""
        status = self._run.tree.records.statuses.get(call.id)
        is_decided = call.status is CallStatus.WAITING and status is RunStatus.QUEUED
        return "it has its decision" if is_decided else self._run.waits.get(call.id, "")

    def name(self, part: RunNode) -> str:
        """Return the name of a part: by its input, or else by its number."""
        if part not in self._names and part.parent is not None:
            parts = part.parent.children
            first_calls = (other.first_call for other in parts)
            inputs = [self._run.inputs.get(call.id) if call else None for call in first_calls]
            self._names |= zip(parts, part_names(inputs), strict=True)
        is_mixed_list = part.parent is not None and is_mixed(part.parent)
        return self._names.get(part) or ("" if is_mixed_list else _number(part))

    def label(self, node: RunNode) -> list[Span]:
        """Return what a node is."""
        if node.kind is NodeKind.RUN:
            return [Span(f"run {self._run.state.id[:12]}", Tone.STRONG)]
        spans = [Span(f"{node.role} ", Tone.DIM)] if node.role else []
        if not (node.is_part and node.parent):
            return [*spans, *self._kind_and_tasks(node)]
        name = "" if node.kind is NodeKind.LIST and is_mixed(node.parent) else self.name(node)
        if not name or is_mixed(node.parent):
            spans += [*self._kind_and_tasks(node), Span(" " if name else "")]
        return [*spans, Span(name, Tone.NAME)]

    def _kind_and_tasks(self, node: RunNode) -> list[Span]:
        if not node.has_parts:
            return [Span(self._tasks(node))]
        if node.kind is NodeKind.LOOP and (first := node.first_call):
            return [Span("loop ", Tone.DIM), Span(self.task(first))]
        if is_mixed(node) or not node.children:
            return [Span("parallel", Tone.DIM)]
        longest = max(node.children, key=lambda part: len(part.children) * _is_chain(part))
        return [Span("map " if node.is_step else "each ", Tone.DIM), Span(self._tasks(longest))]

    def _tasks(self, node: RunNode) -> str:
        """Return the task of a node, or those of a chain as far as it has come."""
        steps = node.children if _is_chain(node) else [node]
        calls = [call for step in steps[:_MOST_STEPS] if (call := step.first_call)]
        if not calls:
            return printable(node.call.socket) if node.call else "earlier calls"
        text = " | ".join(map(self.task, calls))
        if self._has_versions and node.kind is NodeKind.CALL and calls[0].version:
            text += f" @{calls[0].version}"
        return f"{text} | …" if len(steps) > _MOST_STEPS else text

    def state(self, node: RunNode, *, is_folded: bool) -> list[Span]:
        """Return where a node is; a folded one also stands for what is below it."""
        if node.kind is NodeKind.RUN:
            return self._run_state()
        if node.progress is not None:
            return list(_progress(node, node.progress))

        is_own = node.kind is NodeKind.CALL and not node.is_part and not is_folded
        if is_own and node.own_status is RunStatus.DONE:
            return [_status(RunStatus.DONE), *self._remarks(node)]

        if node.cause is None:
            is_hiding = is_folded and node.status is RunStatus.DONE
            return [*self._own_state(node), *_caught(node.problems if is_hiding else 0)]
        if not (is_folded or node.is_part):
            return [Span("waiting" if node.is_open else node.status.value, Tone.DIM)]

        call = node.cause.first_call
        at_task = Span(f" at {self.task(call)}" if call else "")
        return [_status(node.status), at_task, *(self._reason(node.cause) if is_folded else ())]

    def _run_state(self) -> list[Span]:
        state = self._run.state
        spans = [_status(state.status)]
        return [*spans, Span(f": {printable(state.reason)}", Tone.DIM)] if state.reason else spans

    def _own_state(self, node: RunNode) -> list[Span]:
        call = node.call
        if call is None:
            return [_status(node.status)]
        if node.role == RETRIED:
            return [Span(call.status.value, Tone.DIM), *self._reason(node)]
        if call.status in (CallStatus.JOINED, CallStatus.SUPERSEDED):
            return [Span(call.status.value, Tone.DIM)]
        is_caught = node.has_own_failure and call.is_caught
        caught = [Span(" (caught)", Tone.DIM)] if is_caught else []
        return [_status(node.status), *caught, *self._remarks(node), *self._reason(node)]

    def _remarks(self, node: RunNode) -> Iterator[Span]:
        call = node.call
        if call is None or node.kind is not NodeKind.CALL:
            return

        if call.status is CallStatus.RUNNING and call.agent:
            yield Span(f" on {printable(call.agent)}", Tone.DIM)
        if call.id in self._run.tree.records.interrupted:
            yield Span(", after a lost worker", Tone.WARN)
        if call.attempt > 1:
            yield Span(f", attempt {call.attempt:,}", Tone.WARN)

        repair = repair_of(node, self._run.tree.records)
        if repair and repair.error:
            earlier = "" if call.failure else f" after {one_line(printable(repair.error), 200)}"
            yield Span(f", retried{earlier}", Tone.WARN)

        in_loop = any(above.kind is NodeKind.LOOP for above in node.ancestors())
        has_sent = call.status is CallStatus.FINISHED and call.outputs
        if has_sent and not (node.can_unfold or in_loop):
            yield Span(f", sent {plural(call.outputs, 'call')} without a record", Tone.DIM)

    def _reason(self, node: RunNode) -> list[Span]:
        """Return why a call has failed, or what it waits for."""
        call = node.call
        if call is None:
            return []
        text = "" if node.own_status is RunStatus.APPROVAL else self.wait(call)
        is_poll = call.failure is not None and call.failure.type == POLL
        if call.failure and not (call.fails_with_step or (is_poll and text)):
            is_repeated = call.failure.type == call.status
            text = ("" if is_repeated else f"{call.failure.type}: ") + call.failure.message
        text = one_line(printable(text), 200)
        repeated = f"{node.own_status} "  # as in "delayed until"
        sentence = f" {text.removeprefix(repeated)}" if text.startswith(repeated) else f": {text}"
        return [Span(sentence, Tone.DIM)] if text else []


def _is_chain(node: RunNode) -> bool:
    return node.kind is NodeKind.CHAIN


def _number(part: RunNode) -> str:
    is_numbered = part.parent is not None and part.parent.kind is NodeKind.LIST
    return f"#{part.position + 1:,}" if is_numbered and part.position is not None else ""


def _status(status: RunStatus) -> Span:
    is_waiting = status in (RunStatus.QUEUED, RunStatus.DELAYED)
    return Span(status.value, Tone.WAITING if is_waiting else tone_of("status", status.value))


def _caught(number: int) -> list[Span]:
    return [Span(f", {number:,} caught inside", Tone.NOTE)] if number else []


def _progress(node: RunNode, progress: Progress) -> Iterator[Span]:
    total, done, failed, cancelled = progress
    tone = Tone.GOOD if done == total else Tone.NOTE
    if node.kind is NodeKind.LOOP:
        rounds = f"{'at least ' if done is None else ''}{plural(total, 'round')}"
        yield from (Span(rounds, Tone.NOTE), Span(", "), _status(node.status))
        return

    yield Span(plural(total, "call") if done is None else f"{done:,} of {total:,}", tone)
    if failed:
        yield Span(f", {failed:,} failed", Tone.BAD)
    if cancelled:
        yield Span(f", {cancelled:,} cancelled", Tone.WARN)

    statuses = Counter(part.status for part in node.children)
    at_least = "+" if node.missing else ""
    for status in LONG_WAITS:
        if number := statuses[status]:
            is_plural = status in (RunStatus.APPROVAL, RunStatus.EVENT) and number > 1
            yield Span(f", {number:,}{at_least} {status}{'s' if is_plural else ''}", Tone.WARN)

    yield from _caught(
        sum(part.problems for part in node.children if part.status is RunStatus.DONE)
    )

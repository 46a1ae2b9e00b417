"""Functions of sockets with `batch`: each parameter gets a list, with one item for each call.

The CALL frame of a batch has the heads of its calls, and their inputs one after the other. The body
of its DONE frame consists of the frames that these calls would have sent alone.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Mapping, Sized
from typing import Any

from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.failure_values import Failure, set_input
from flowctl.portable.tasks.hooks import run_task
from flowctl.portable.tasks.signatures import Signature

from .exception_groups import ungrouped
from .failed_frames import release_locals
from .failures import failure_of
from .outcome_frames import send_outcome
from .outputs import Emitter
from .tasks import MAKE, OFFERED, Output, Task
from .typed import TypedTask, context_of, dump_result
from .values import BYTES, Fault, Outcome, encode, parse, read_input, read_plain, with_digits
from .wire import COLLECTED, EMIT, FRAME, Wire

_MOST_BYTES = 192 << 20
"""Of all results of a batch; a worker accepts frames of 256 MiB."""


class _Member(Wire):
    """One call of a batch; as a wire, it keeps the frames of its outcome."""

    def __init__(self, batch: dict[str, Any], index: int, head: dict[str, Any]) -> None:
        self._batch = batch
        self.has_reader = batch["wire"].has_reader
        self._index = index
        self.head = head
        self.frames = bytearray()
        self.args: list[Any] = []
        self.kwargs: dict[str, Any] = {}
        self.offered: dict[str, Any] = {}
        head["wire"] = self
        head["values"] = batch["values"]

    def send(self, kind: int, head: str, body: bytes = b"") -> None:
        """Keep a frame; events and numbers of sends are sent at once."""
        if kind in (EMIT, COLLECTED):
            named = dict(parse(head), id=self._batch["id"], member=self._index)
            self._batch["wire"].send(kind, encode(named), body)
        else:
            encoded_head = head.encode("utf-8", "replace")
            self.frames += FRAME.pack(kind, len(encoded_head), len(body)) + encoded_head + body

    def request(self, call_id: str, kind: str, head: Any, *, waits: bool = True) -> Any:
        """Send a request as the batch, which is the call that runs."""
        return self._batch["wire"].request(self._batch["id"], kind, head, waits=waits)

    def fail(self, error: BaseException) -> None:
        """End it with an exception."""
        send_outcome(self, self.head, failure_of(error), 0.0)
        release_locals(error)


class BatchTask(TypedTask):
    """A batch function; its `arguments` and converters are those of one call."""

    def __init__(
        self,
        function: Callable[..., Any],
        wait: Callable[[Any], Any],
        is_typed: bool,
        *,
        is_webhook: bool = False,
    ) -> None:
        self.is_typed = is_typed
        super().__init__(function, wait, is_webhook=is_webhook)
        if not is_typed:
            self.arguments = Task(self.function).arguments
            self.result_schema = ""

    def _make_signature(self) -> Signature:
        skipped, offered = (int(self.declared.takes_context), ()) if self.declared else (0, OFFERED)
        return Signature(self.function, skipped, offered, is_batch=True, is_typed=self.is_typed)

    def start(self, batch: dict[str, Any], body: bytes, limit: int) -> Outcome | Awaitable[Outcome]:
        """Run the function with the valid inputs of a batch; the others fail alone."""
        members = []
        valid = []
        start = 0
        for index, (head, size) in enumerate(batch["batch"]):
            members.append(member := _Member(batch, index, head))
            try:
                self._bind(member, body[start : start + size])
                valid.append(member)
            except Fault as fault:
                member.fail(fault)
            start += size

        def finish(results: Any) -> Outcome:
            for member, result in zip(valid, _one_for_each(results, len(valid)), strict=False):
                self._end(member, result, limit)
            frames = b"".join(member.frames for member in members)
            if len(frames) > _MOST_BYTES:
                raise Fault("TooLarge", f"the outputs have more than {_MOST_BYTES >> 20} MiB")
            return Outcome(BYTES, frames)

        try:
            results = self._call_with_lists(valid) if valid else []
        except Exception as error:
            return _fail_alone(members, error)
        if inspect.isawaitable(results):
            return _finish_later(members, results, finish)
        return finish(results)

    def _bind(self, member: _Member, body: bytes) -> None:
        if self.keeps_digits:
            with_digits(member.head, lambda: self._bind_input(member, body))
        else:
            self._bind_input(member, body)

    def _bind_input(self, member: _Member, body: bytes) -> None:
        head = member.head
        member.offered = {name: MAKE[name](head) for name in self.offers if name != "output"}
        offered = {**member.offered, "output": None} if "output" in self.offers else member.offered
        try:
            member.args, kwargs = self._load(self._by_name(self._read(head, body), head), offered)
        except Mismatch as error:
            raise Fault("schema" if self.is_typed else "malformed", str(error)) from None
        member.kwargs = {**self._signature.keyword_defaults, **kwargs}

    def _read(self, head: dict[str, Any], body: bytes) -> Any:
        return read_input(head, body, keeps_marks=True) if self.is_typed else read_plain(head, body)

    def _call_with_lists(self, members: list[_Member]) -> Any:
        args = [list(column) for column in zip(*(member.args for member in members), strict=False)]
        kwargs: dict[str, Any] = {
            name: [member.kwargs[name] for member in members] for name in members[0].kwargs
        }
        if "output" in kwargs and "output" in self.offers:  # printed text belongs to all calls
            kwargs["output"] = members[0].offered["output"] = Output()
        declared = self.declared
        if not (declared and (declared.takes_context or declared.app.hooks.around_call)):
            return self.function(*args, **kwargs)
        contexts = [context_of(member.head) for member in members]
        return run_task(declared, contexts, args, kwargs, self._wait)

    def _end(self, member: _Member, result: Any, limit: int) -> None:
        if isinstance(result, BaseException) and not self._is_declared(result):
            member.fail(result)
            return
        try:
            result = dump_result(self._result, result) if self.is_typed else result
            emitter = Emitter(member, member.head, member.offered, limit, is_typed=self.is_typed)
            outcome = emitter.finish(result, False)
        except Fault as fault:
            member.fail(fault)
            return
        outcome.sends = member.head.get("sends")
        send_outcome(member, member.head, outcome, 0.0)

    def _is_declared(self, error: BaseException) -> bool:
        """Return whether an exception is a `Failure` that the annotation declares as a result."""
        try:
            self._signature.result.dump(error)
        except Mismatch:
            return False
        return isinstance(error, Failure)


async def _finish_later(
    members: list[_Member], pending: Awaitable[Any], finish: Callable[[Any], Outcome]
) -> Outcome:
    try:
        results = await pending
    except Exception as error:
        return _fail_alone(members, error)
    return finish(results)


def _fail_alone(members: list[_Member], error: Exception) -> Outcome:
    """End the only call of a batch with a raised `Failure`; else raise the exception again.

    A larger batch then runs again in halves.
    """
    failures = [raised for raised in ungrouped(error) if isinstance(raised, Failure)]
    if len(members) > 1 or not failures:
        for failure in failures:
            set_input(failure, False)
        raise error
    members[0].fail(error)
    return Outcome(BYTES, bytes(members[0].frames))


def _one_for_each(results: Any, count: int) -> Any:
    """Return the results of a function that got `count` values; None is the result of all."""
    if results is None:
        return [None] * count
    if not isinstance(results, Sized) or isinstance(results, (str, bytes, Mapping, set)):
        raise Fault("result", f"a batch function must return a list, not {type(results).__name__}")
    if len(results) != count:
        raise Fault("result", f"the function returned a list of {len(results)} for {count} values")
    return results

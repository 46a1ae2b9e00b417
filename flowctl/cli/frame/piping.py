"""Concurrent calls in shell pipes: one input per line, one result per line, in order.

`limit` is the timeout of each call in seconds; 0 means none.
"""

import json
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import Any, BinaryIO, Self

from flowctl.base.clock import within
from flowctl.base.text.formatting import plural
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.line_input import open_input
from flowctl.cli.frame.output import emit_json, print_message, show_lines, show_rows
from flowctl.cli.frame.results import whole_result
from flowctl.errors import CallFailed, FlowError, InvalidInput, TimedOut
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.messages import Payload, SendOptions, as_given
from flowctl.model.calls.values import JSON, NULL, Value
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.output.render.basics.table import builtin
from flowctl.output.render.calls.call_tables import body_value, exact_body_value
from flowctl.services.calls.replies import PendingCall, Requester
from flowctl.services.control import Control
lazy from flowctl.base.text import texts
lazy from flowctl.services.calls import balancing, calls, streams
lazy from flowctl.services.calls.results import plain_results
lazy from flowctl.services.networks import sockets

AHEAD = 64
"""Maximum number of concurrent calls."""
_SHORT_LINE = 64 << 10
"""Bytes of a line up to which it may wait for the next ones."""
_PRINT_INTERVAL = 0.02
"""Seconds between checks for replies while no input arrives."""
_POLL_INTERVAL = 1.0
"""Seconds between checks for records while no input arrives."""


def lines_of(stream: BinaryIO) -> Iterator[str]:
    """Return an iterator of the lines of an input, which reads them as they arrive.

    Raises:
        InvalidInput: a line is not text.
    """
    return texts.lines(stream, texts.STDIN)


def payloads_of(stream: BinaryIO, form: Callable[[bytes], Payload]) -> Iterator[Payload]:
    """Read the payload in each line of an input as it comes.

    Raises:
        InvalidInput: a line cannot be read; the message says which.
    """
    if form is calls.bytes_payload:
        lines = (line.rstrip(b"\r\n") for line in stream)
    else:
        lines = (line.encode() for line in lines_of(stream))
    return map(as_given, calls.line_payloads(lines, form))


def target_of(control: Control, word: str) -> balancing.SendTarget:
    """Return the socket with a name, or all sockets that run `function/MODULE.TASK`."""
    kind, slash, rest = word.partition("/")
    if slash and kind in ("function", "functions"):
        return balancing.target_of(control, rest)
    socket = sockets.find_target(
        control, rest if slash and kind in ("socket", "sockets", "so") else word
    )
    return balancing.SendTarget(sockets=[socket], scope=socket.scope_of_keys)


def ids_of(lines: Iterable[str]) -> Iterator[str]:
    """Yield the call IDs in lines: bare ones, or objects as `send -o jsonl` prints them."""
    for line in lines:
        text = line.strip()
        if not text:
            continue
        if text.startswith("{"):
            try:
                text = str(json.loads(text)["id"])
            except (ValueError, KeyError) as error:
                raise InvalidInput(f"expected a call ID, got {text[:80]}") from error
        yield text.removeprefix("call/")


def print_each(control: Control, results: Results, answer_of: Callable[[str], Answer]) -> int:
    """Print the result of each call ID on stdin, and return how many have failed.

    The results of the IDs that are at hand are read together; `answer_of` returns the others.
    """
    unread: list[str] = []
    failed = 0

    def print_unread() -> None:
        nonlocal unread, failed
        ids, unread = unread, []
        known = plain_results(control, ids) if len(ids) > 1 else {}
        for call_id in ids:
            failed += results.print(control, known.get(CallId(call_id)) or answer_of(call_id))

    try:
        for call_id in ids_of(lines_of(open_input(None, print_unread))):
            unread.append(call_id)
            if len(unread) >= AHEAD:
                print_unread()
    except InvalidInput:
        print_unread()  # those before a line that cannot be read
        raise

    print_unread()
    return failed


class _Flight:
    """Calls whose results are not printed yet, in the order of their lines."""

    def __init__(self, results: Results, control: Control, limit: float) -> None:
        self._results = results
        self._control = control
        self.limit = limit
        self._calls: deque[tuple[PendingCall, float]] = deque()
        self._polled = 0.0
        self.failed = 0
        self.has_streams = False

    @property
    def room(self) -> int:
        """The number of calls that may be added."""
        return AHEAD - len(self._calls)

    def add(self, pending: PendingCall) -> None:
        self._calls.append((pending, self._control.clock.monotonic()))

    def print(self, most: int) -> None:
        """Print what has an answer, and wait for it while more than `most` are in flight."""
        while self._calls and (self._calls[0][0].answer or len(self._calls) > most):
            pending, _ = self._calls.popleft()
            try:
                answer = pending.wait(self._control, self.limit or None)
            except TimedOut as error:
                raise late(error, pending) from error
            self.failed += self._results.print(
                self._control, answer, may_be_stream=self.has_streams
            )

    def on_idle(self) -> float | None:
        """Print results while the input is silent."""
        now = self._control.clock.monotonic()
        if self._calls and now - self._polled >= _POLL_INTERVAL:  # a reply may be missing
            self._polled = now
            for pending, _ in self._calls:
                if pending.poll(self._control) is None:
                    break
        is_late = self._calls and self.limit and now - self._calls[0][1] > self.limit
        # If the oldest call is late, wait for it, so that its timeout is raised; else do not wait.
        self.print(len(self._calls) - bool(is_late))
        return _PRINT_INTERVAL if self._calls else None


class _UnsentLines:
    """Sends the lines that are at hand together, so that they share a confirm of the broker."""

    def __init__(
        self, control: Control, target: balancing.SendTarget, options: SendOptions, flight: _Flight
    ) -> None:
        self._control = control
        self._sockets = target.sockets
        self._options = options
        self._flight = flight
        self._requester = Requester(control)
        self._chosen = deque[Socket]()
        self._lines: list[tuple[Socket, Payload]] = []
        self._sent = 0

    def add(self, payload: Payload) -> None:
        """Take a line; once the flight is full, wait until it has room again."""
        # The sockets are chosen for `AHEAD` calls at once, since that reads the queue lengths.
        if not self._chosen:
            self._chosen.extend(balancing.balance(self._control, self._sockets, AHEAD))
        socket = self._chosen.popleft()
        self._lines.append((socket, payload))

        # A short queue would refuse a batch, although its workers keep up with single lines.
        is_urgent = socket.spec.queue.max_length or len(payload.body) > _SHORT_LINE
        if is_urgent or len(self._lines) >= self._flight.room:
            self.send()
            self._flight.print(AHEAD - 1)

    def send(self) -> None:
        """Send all lines that were taken."""
        lines, self._lines = self._lines, []
        for socket, of_socket in groupby(lines, key=itemgetter(0)):
            self._send(socket, [payload for _, payload in of_socket])

    def _send(self, socket: Socket, payloads: list[Payload]) -> None:
        items = self._options.items
        counted = items and items.count
        try:
            with within(self._flight.limit or None):
                pending_calls = self._requester.send_each(socket, payloads, self._options)
        except FlowError as error:
            # A keyed list must not count a value twice.
            is_counted = counted != (items and items.count)
            is_of_one_line = isinstance(error, InvalidInput) and len(payloads) > 1
            if not is_of_one_line or error.may_be_accepted or is_counted:
                if self._sent:  # the error describes only these lines
                    error.reword(f"{error.message} ({plural(self._sent, 'line')} sent before)")
                raise
            for payload in payloads:  # the lines before the invalid one are called
                self._send(socket, [payload])
            return

        self._sent += len(payloads)
        for pending in pending_calls:
            self._flight.add(pending)


def is_void(answer: Answer) -> bool:
    """Return whether a call has finished with the result null, as most generators do."""
    return answer.failure is None and (answer.result or NULL).body == NULL.body


def late(error: TimedOut, pending: PendingCall) -> TimedOut:
    """Return the timeout of a call with the command that reads its result."""
    remedy = f"read the result later with `flowctl result {pending.ids[-1]}`"
    return TimedOut(error.message, remedy=remedy)


def call_each(
    results: Results,
    control: Control,
    target: balancing.SendTarget,
    data: str | None,
    options: SendOptions,
    *,
    form: Callable[[bytes], Payload],
    limit: float,
) -> int:
    """Make a call for each line of the data; print the results in order; return how many failed.

    Raises:
        InvalidInput: a payload cannot be read; what was called before it is printed first.
    """
    options = target.with_scope(options).for_list()
    flight = _Flight(results, control, limit)
    flight.has_streams = any(map(streams.is_stream, target.sockets))
    lines = _UnsentLines(control, target, options, flight)

    def on_idle() -> float | None:
        lines.send()
        return flight.on_idle()

    payloads = payloads_of(open_input(data, on_idle), form)

    try:
        try:
            for payload in calls.admit_list(control, target.sockets[0], payloads, options):
                lines.add(payload)
        except InvalidInput:
            lines.send()  # those before a line that cannot be read
            raise
        lines.send()
    except InvalidInput:
        flight.print(0)
        raise

    flight.print(0)
    return flight.failed


class Results:
    """Prints each result as one line; as CSV all at the end, when the columns are known."""

    def __init__(self, flags: Flags) -> None:
        self._flags = flags
        self._rows: list[Any] = []
        self._printed = 0
        """The calls so far; each is one input, so empty lines do not count."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Print the rows of CSV, also those before an error."""
        if self._flags.output is OutputFormat.CSV:
            show_rows(self._rows, self._flags)

    def print(self, control: Control, answer: Answer, *, may_be_stream: bool = True) -> bool:
        """Print the values and the result of a call, or its failure; return whether it failed."""
        self._printed += 1
        ended = PendingCall([answer.id])
        ended.answer = answer
        reader = streams.StreamReader(control, ended)

        while may_be_stream and (page := reader.look()):
            for value in page:
                self._print_value(whole_result(control, value))

        try:
            calls.refuse_failed(answer)
        except CallFailed as error:
            call_label = f"input {self._printed}, call {answer.id}"
            print_message(self._flags, f"failed: {error.message} ({call_label})")
            return True

        if not (reader.position and is_void(answer)):
            self._print_value(whole_result(control, answer.result or NULL))
        return False

    def _print_value(self, result: Value) -> None:
        if self._flags.output is OutputFormat.CSV:
            self._rows.append(exact_body_value(result))
        elif self._flags.jq:
            show_lines([body_value(result)], self._flags)
        elif result.content_type == JSON:
            emit_json(result.body.decode(errors="replace").replace("\n", " ") + "\n")
        else:
            value = body_value(result)
            emit_json(json.dumps(builtin(value), ensure_ascii=False) + "\n")
        sys.stdout.flush()

"""Calls that make up one larger call: `pipeline`, `parallel`, `funnel` and `segment`.

They accept sockets and other patterns. A sent canvas is durable as a whole: it continues if the
program that sent it ends, and its result is fetched like that of any call.

    >>> from flowctl import Flow, funnel, parallel, pipeline, segment
    >>> flow = Flow("shop", state="sqlite:////tmp/shop/state.db")
    >>> pipeline(flow.parse.rows, parallel(flow.price.total, flow.price.least.s(limit=3)))
    pipeline(parse.rows, parallel(price.total, price.least(limit=3)))
    >>> funnel([flow.a.x, flow.b.y], flow.sum.up), segment(flow.store.save, 100)
    (funnel(a.x, b.y, final=sum.up), segment(store.save, 100))

They correspond to `chain`, `group`, `chord` and `chunks` of Celery.
"""

import json
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from copy import copy
from typing import Any, Literal, Self, overload

from flowctl.base.clock import within
from flowctl.client.handles import Handle
from flowctl.client.streams import AHEAD, aresults, handles, results
from flowctl.client.threads import in_thread
from flowctl.client.values import (
    Duration,
    as_given,
    delay_seconds,
    json_payload,
    payload,
    timeout_seconds,
)
from flowctl.errors import InvalidInput
from flowctl.model.addresses import reference_to
from flowctl.model.calls.canvas import Funnel, Node, Parallel, Pipeline, Segment, Step
from flowctl.model.calls.messages import ObjectPayload, SendOptions
from flowctl.model.calls.values import JSON
from flowctl.portable.formats.failure_values import Failure
from flowctl.portable.tasks import compositions
from flowctl.portable.tasks.compositions import Chain, Composable, Composition
from flowctl.portable.tasks.sending import EMPTY_KEY
lazy from flowctl.client.session import ClientSession

ERRORS = ("stop", "keep")


class PatternPart(ABC):
    """A part of a pattern: a socket, or another pattern."""

    _urgency: tuple[object, Duration | None] = ("", None)
    """The priority and the expiry that `options` got."""
    _tags: tuple[str, ...] = ()

    def options(
        self,
        *,
        priority: Literal["high", "normal", "low"] | None = None,
        expires: Duration | None = None,
        tags: Mapping[str, object] | None = None,
    ) -> Self:
        """Return a copy with options for its calls and sends.

        Later calls of the run inherit the `priority`. A call that has not started when it `expires`
        fails; a pattern cannot expire. `tags` such as `{"order": 4711}` are added to each run, for
        `flowctl find`.

        Raises:
            InvalidInput: a tag is invalid, or they are too many.
        """
        other = copy(self)
        old_priority, old_expiry = self._urgency
        expiry = old_expiry if expires is None else expires
        other._urgency = (priority or old_priority, expiry)  # noqa: SLF001
        other._tags = SendOptions(tags=self._tags).with_tags(tags).tags  # noqa: SLF001
        return other

    def _options(self, key: str | None = None, delay: Duration = 0.0) -> SendOptions:
        if key == "":
            raise InvalidInput(EMPTY_KEY, remedy="for a send without a key, use None")

        options = SendOptions(key=key or "", delay=delay_seconds(delay), tags=self._tags)
        return options.with_urgency(*self._urgency)

    def _refuse_options(self) -> None:
        if self._tags or self._urgency != PatternPart._urgency:
            remedy = "call options() on the whole pattern"
            raise InvalidInput(f"{self} is a step, and cannot have options", remedy=remedy)

    def __or__(self, other: PatternPart) -> Pattern:
        """Return a pipeline of both: `flow.parse.rows | flow.store.save`."""
        return join_patterns(self, other)

    @abstractmethod
    def s(self) -> Pattern:
        """Return this as a step of a pattern."""

    @abstractmethod
    def _stream(self, values: Iterable[object], ahead: int) -> Iterator[Handle]:
        """Send the values, at most `ahead` before their results are read."""

    def map(
        self,
        values: Iterable[object],
        *,
        timeout: Duration | None = None,
        ahead: int = AHEAD,
        return_exceptions: bool = False,
    ) -> Iterator[Any]:
        """Call this for each value, concurrently, and yield the results in order.

        At most `ahead` calls are in progress, so the source may be endless; `timeout` applies to
        each result. With `return_exceptions`, failures are yielded as `CallFailed` instead of
        raised.

        Raises:
            CallFailed: a call failed; raised in the place of its result.
            InvalidInput: `ahead` is not positive, or a value cannot be converted to JSON.
        """
        timeout = timeout_seconds(timeout)
        with within(timeout):
            stream = self._stream(values, ahead)
        return results(stream, timeout, return_exceptions)

    async def amap(
        self,
        values: Iterable[object],
        *,
        timeout: Duration | None = None,
        ahead: int = AHEAD,
        return_exceptions: bool = False,
    ) -> AsyncIterator[Any]:
        """Yield the same as `map`, without blocking the event loop."""
        timeout = timeout_seconds(timeout)
        with within(timeout):
            stream = await in_thread(self._stream, values, ahead)
        async for result in aresults(stream, timeout, return_exceptions):
            yield result


class Pattern(PatternPart):
    """A canvas or a part of one. It is immutable, and can be sent repeatedly and used in others."""

    def __init__(
        self, node: Node, session: ClientSession | None, text: str, chain: Sequence[Pattern] = ()
    ) -> None:
        self.node = node
        self.session = session
        self.chain = tuple(chain)
        """The steps of a pipeline."""
        self._text = text

    def __repr__(self) -> str:
        return self._text

    def s(self) -> Pattern:
        """Return the pattern itself, which is already a step."""
        self._refuse_options()
        return self

    def __call__(
        self, value: object = None, *, timeout: Duration | None = None, key: str | None = None
    ) -> Any:
        """Send a value, wait, and return the final result.

        Raises:
            CallFailed: a step failed; the message names it, and `traceback` is that of its
                function.
            TimedOut: it did not end in time. It continues.
            NotFound: the socket does not exist.
        """
        timeout = timeout_seconds(timeout)
        with within(timeout):
            return self.send(value, key=key).result(timeout)

    async def acall(
        self, value: object = None, *, timeout: Duration | None = None, key: str | None = None
    ) -> Any:
        """Return the same as a plain call, without blocking the event loop.

        Raises:
            CallFailed: a step failed.
            TimedOut: it did not end in time. It continues.
        """
        timeout = timeout_seconds(timeout)
        with within(timeout):
            return await (await self.asend(value, key=key)).aresult(timeout)

    def send(self, value: object = None, *, key: str | None = None) -> Handle:
        """Send a value without waiting for the result. The canvas is durable when this returns.

        Sends with the same `key` run once.

        Raises:
            NotFound: the socket does not exist.
            InvalidInput: the value cannot be converted to JSON, or the canvas is too large.
        """
        return self._send([value], self._options(key))[0]

    async def asend(self, value: object = None, *, key: str | None = None) -> Handle:
        """Return the same as `send`, without blocking the event loop."""
        return await in_thread(self.send, value, key=key)

    def send_many(self, values: Iterable[object], *, key: str | None = None) -> list[Handle]:
        """Send several values without waiting. All are durable when this returns.

        Raises:
            InvalidInput: a value cannot be converted to JSON. None was sent.
        """
        return self._send(values, self._options(key).for_list())

    def _send(self, values: Iterable[object], options: SendOptions) -> list[Handle]:
        session = self._session()
        payloads = [payload(value) for value in as_given(values)]
        network = session.settings.network
        pending_calls = session.requester.send_canvases(
            self.node, payloads, options, network=network
        )
        return [Handle(session, pending) for pending in pending_calls]

    def _stream(self, values: Iterable[object], ahead: int) -> Iterator[Handle]:
        return handles(self._session(), self.send_many, values, ahead)

    def _session(self) -> ClientSession:
        if self.session is None:
            raise InvalidInput(
                f"{self} belongs to no flow: it has no sockets", remedy='flow.canvas("...") has one'
            )
        return self.session


type Parts = PatternPart | Iterable[PatternPart]


@overload
def pipeline(*steps: Parts) -> Pattern: ...
@overload
def pipeline[**P](first: Composable[P, Any], /, *steps: Composable[Any, Any]) -> Chain[P, Any]: ...
def pipeline(*steps: Any) -> Any:
    """Run steps one after the other, each with the result of the previous one.

    The result is that of the last step; an empty pipeline returns its input. For tasks, prefer
    `first | second`, whose types are checked.
    """
    steps = compositions.with_lists(steps)
    if _are_of_tasks(steps):
        return compositions.pipeline(*steps)
    patterns = _parts(steps)
    nodes = tuple(pattern.node for pattern in patterns)
    return Pattern(
        Pipeline(steps=nodes), _session(patterns), f"pipeline({_format_parts(patterns)})", patterns
    )


def join_patterns(first: PatternPart, then: PatternPart) -> Pattern:
    """Return a pipeline of both; `a | b | c` is one pipeline with three steps."""
    sides = (part(first), part(then))
    return pipeline(*(step for side in sides for step in side.chain or (side,)))


@overload
def parallel(*branches: Parts, errors: str = "stop") -> Pattern: ...
@overload
def parallel[A, B](
    a: Composition[A], b: Composition[B], /, *, errors: Literal["stop"] = "stop"
) -> Composition[tuple[A, B]]: ...
@overload
def parallel[A, B, C](
    a: Composition[A], b: Composition[B], c: Composition[C], /, *, errors: Literal["stop"] = "stop"
) -> Composition[tuple[A, B, C]]: ...
@overload
def parallel[A, B, C, D](
    a: Composition[A],
    b: Composition[B],
    c: Composition[C],
    d: Composition[D],
    /,
    *,
    errors: Literal["stop"] = "stop",
) -> Composition[tuple[A, B, C, D]]: ...
@overload
def parallel[A](
    *branches: Composition[A], errors: Literal["stop"] = "stop"
) -> Composition[tuple[A, ...]]: ...
@overload
def parallel[A](
    branches: Iterable[Composition[A]], /, *, errors: Literal["stop"] = "stop"
) -> Composition[list[A]]: ...
@overload
def parallel[**P, A](
    first: Composable[P, A], /, *others: Composable[P, A], errors: Literal["stop"] = "stop"
) -> Chain[P, list[A]]: ...
@overload
def parallel[A, B](
    a: Composition[A], b: Composition[B], /, *, errors: Literal["keep"]
) -> Composition[tuple[A | Failure, B | Failure]]: ...
@overload
def parallel[A, B, C](
    a: Composition[A], b: Composition[B], c: Composition[C], /, *, errors: Literal["keep"]
) -> Composition[tuple[A | Failure, B | Failure, C | Failure]]: ...
@overload
def parallel[A, B, C, D](
    a: Composition[A],
    b: Composition[B],
    c: Composition[C],
    d: Composition[D],
    /,
    *,
    errors: Literal["keep"],
) -> Composition[tuple[A | Failure, B | Failure, C | Failure, D | Failure]]: ...
@overload
def parallel[A](
    *branches: Composition[A], errors: Literal["keep"]
) -> Composition[tuple[A | Failure, ...]]: ...
@overload
def parallel[A](
    branches: Iterable[Composition[A]], /, *, errors: Literal["keep"]
) -> Composition[list[A | Failure]]: ...
@overload
def parallel[**P, A](
    first: Composable[P, A], /, *others: Composable[P, A], errors: Literal["keep"]
) -> Chain[P, list[A | Failure]]: ...
def parallel(*branches: Any, errors: str = "stop") -> Any:
    """Run branches in parallel with the same input; the result lists their results, in order.

    If a branch fails, the canvas fails (`errors="stop"`), or the list contains the failure as a
    dictionary with `type`, `message` and `traceback` (`errors="keep"`).

    Branches may also be tasks, or compositions with their own arguments. The result of
    `parallel(stock.s(1), price.s(2))` is a tuple, and a failure that it keeps is a `Failure`.
    """
    branches = compositions.with_lists(branches)
    if _are_of_tasks(branches):
        return compositions.parallel(*branches, errors=errors)
    patterns = _parts(branches)
    node = Parallel(branches=tuple(pattern.node for pattern in patterns), keep=_keeps(errors))
    if not patterns:
        return _NoBranches()
    return Pattern(
        node, _session(patterns), f"parallel({_format_parts(patterns)}{_format_errors(errors)})"
    )


def funnel(*branches: Parts, final: PatternPart | None = None, errors: str = "stop") -> Pattern:
    """Run branches in parallel, then `final` with the list of their results.

    `funnel([a, b], c)` is the same as `funnel(a, b, final=c)`.

    Raises:
        InvalidInput: `final` is missing.
    """
    branches = compositions.with_lists(branches)
    if final is None:
        if not branches or isinstance(branches[-1], list | tuple):
            raise InvalidInput("a funnel needs `final`", remedy="funnel([a, b], c)")
        *branches_, last = branches
        return funnel(*branches_, final=last, errors=errors)  # type: ignore[arg-type]
    patterns = _parts(branches)
    end = part(final)
    node = Funnel(
        branches=tuple(pattern.node for pattern in patterns), final=end.node, keep=_keeps(errors)
    )
    separator = ", " if patterns else ""
    text = f"funnel({_format_parts(patterns)}{separator}final={end}{_format_errors(errors)})"
    return Pattern(node, _session([*patterns, end]), text)


def segment(step: PatternPart, size: int, *, errors: str = "stop") -> Pattern:
    """Split the input, a list, into chunks of `size`, and run `step` with each chunk in parallel.

    The result is the list of the results of the chunks, in order.

    Raises:
        InvalidInput: `size` is not positive.
    """
    if size < 1:
        raise InvalidInput(f"size must be at least 1, got {size}")
    pattern = part(step)
    node = Segment(step=pattern.node, size=size, keep=_keeps(errors))
    return Pattern(node, pattern.session, f"segment({pattern}, {size}{_format_errors(errors)})")


def bind_socket(
    session: ClientSession, name: str, args: Sequence[object], named: dict[str, object]
) -> Pattern:
    """Return a socket as a step with given arguments.

    Raises:
        InvalidInput: a value cannot be converted to JSON.
    """
    given = [*map(_json, args), *(f"{key}={_json(value)}" for key, value in named.items())]
    step = Step(
        socket=reference_to(name),
        args=_json(list(args)) if args else "",
        named=_json(named) if named else "",
    )
    return Pattern(step, session, f"{name}({', '.join(given)})" if given else name)


def _json(value: object) -> str:
    encoded = json_payload(value)
    if encoded.content_type != JSON or isinstance(encoded, ObjectPayload):
        raise InvalidInput(
            "bytes, files, arrays and tables cannot be bound to a step",
            remedy="send them through it",
        )
    return encoded.body.decode()


def part(value: PatternPart) -> Pattern:
    """Return a socket as a step, and a pattern as it is.

    Raises:
        InvalidInput: it is neither of them.
    """
    if isinstance(value, PatternPart):
        return value.s()
    raise InvalidInput(
        f"{value!r} cannot be part of a canvas", remedy="give sockets, or patterns of sockets"
    )


class _NoBranches(Composition[list[Any]], Pattern):  # type: ignore[misc]
    """`parallel([])`, which does not tell whether it is meant for tasks or for sockets."""

    def __init__(self) -> None:
        empty = compositions.parallel([])
        Composition.__init__(self, empty.tree, empty.result, None)
        Pattern.__init__(self, Parallel(branches=()), None, "parallel()")

    __repr__ = Pattern.__repr__

    def __or__(self, other: Any, /) -> Any:
        kind = Pattern if _is_of_sockets(other) else Composition
        return kind.__or__(self, other)


def _is_of_sockets(value: object) -> bool:
    return isinstance(value, PatternPart) and not isinstance(value, _NoBranches)


def _are_of_tasks(values: Sequence[Any]) -> bool:
    has_sockets = any(map(_is_of_sockets, compositions.flattened(values)))
    return compositions.are_of_tasks(values) and not has_sockets


def _parts(values: Iterable[Parts]) -> list[Pattern]:
    """Return sockets and patterns, also those inside lists, as patterns."""
    patterns: list[Pattern] = []
    for value in values:
        if isinstance(value, list | tuple):
            patterns.extend(part(member) for member in value)
        else:
            patterns.append(part(value))  # type: ignore[arg-type]
    return patterns


def _session(parts: Iterable[Pattern]) -> ClientSession | None:
    """Return the session that all parts share; None if none has one."""
    sessions = {
        id(pattern.session): pattern.session for pattern in parts if pattern.session is not None
    }
    if len(sessions) > 1:
        raise InvalidInput("these sockets are of different flows")
    return next(iter(sessions.values()), None)


def _keeps(errors: str) -> bool:
    """Return whether `errors` keeps failures in the list of results."""
    if errors not in ERRORS:
        raise InvalidInput(f"errors={errors!r} is unknown", remedy='"stop" or "keep"')
    return errors == "keep"


def _format_parts(parts: Sequence[Pattern]) -> str:
    return ", ".join(map(repr, parts))


def _format_errors(errors: str) -> str:
    return "" if errors == "stop" else f", errors={json.dumps(errors)}"

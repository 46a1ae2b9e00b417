"""Compositions: calls of tasks that make up one larger call, type-checked from step to step.

    price.s(item)                       one call, with its arguments
    price.map(items)                    one call for each item, in parallel
    parallel(stock.s(1), price.s(2))    different calls in parallel
    price.map(items).then(total, 3)     then total(prices, 3); without further arguments also
                                        `| total`
    body.catch(refund, 7)               after a failure of the body, refund(failure, 7)
    body.always(unlock)                 after the body, unlock(failure), or unlock(None)
    body.options(deadline="10m")        the body fails unless it has ended by then

A program sends a composition, and a task returns it. It runs as a canvas, so no process waits for
its steps.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Sized, ValuesView
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Generic, Literal, ParamSpec, TypeVar, overload

from flowctl.portable.converters.scalar_types import Converter
from flowctl.portable.formats.failure_values import Failure
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.step_options import StepOptions, read_options
from flowctl.portable.tasks.steps import (
    Part,
    check_depth,
    check_size,
    in_parallel,
    in_series,
    omitting_cancelled,
    with_handler,
)
from flowctl.portable.tasks.tags import add_tags

if TYPE_CHECKING:
    from typing import Protocol

    from flowctl.portable.tasks.handles import Handle

P = ParamSpec("P")
Q = ParamSpec("Q")
R = TypeVar("R")
S = TypeVar("S")
T = TypeVar("T")
R_co = TypeVar("R_co", covariant=True)
T_contra = TypeVar("T_contra", contravariant=True)

MOST_OF_ITERATOR = 1_000_000

if TYPE_CHECKING:

    class Receiver(Protocol[T_contra, Q, R_co]):
        """A task whose first parameter takes a `T_contra`."""

        def s(self, value: T_contra, /, *args: Q.args, **kwargs: Q.kwargs) -> Composition[R_co]:
            """Return its call."""
            ...

    class SingleReceiver(Protocol[T_contra, R_co]):
        """A task that needs only a `T_contra`."""

        def s(self, value: T_contra, /) -> Composition[R_co]:
            """Return its call."""
            ...


class Composition(Generic[R_co]):
    """Calls with their arguments, which have not been sent. It is immutable.

    If a step fails after its retries, the composition fails with it, and continues when that step
    is retried. `catch` and `always` handle the failure instead.
    """

    tags: tuple[str, ...] = ()
    """Those of the run that its send begins."""

    def __init__(self, tree: Part, result: Converter, app: Any) -> None:
        self.tree = tree
        self.result = result
        """The converter of its result."""
        self.app = app
        """That of its first step; None if it has no step."""

    def __repr__(self) -> str:
        return f"Composition[{self.result.name}]"

    def __bool__(self) -> bool:
        raise TypeError("a composition has no result yet; decide in the task that receives it")

    def as_part(self) -> Part:
        """Return its tree for a larger composition, or for the task that returns it."""
        if self.tags:
            raise TypeError(
                "only a composition that a program sends can have `tags`; "
                "give them last: .options(tags=...).send()"
            )
        return self.tree

    def then(
        self, task: Receiver[R_co, Q, S], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Composition[S]:
        """Return a composition that also calls a task, with the result and further arguments."""
        return self._followed_by(composable(task).after_result(args, kwargs))

    @overload
    def __or__(self, other: Composition[S], /) -> Composition[S]: ...
    @overload
    def __or__(self, other: SingleReceiver[R_co, S], /) -> Composition[S]: ...
    def __or__(self, other: Any, /) -> Composition[Any]:
        """Return the same as `then`; another composition runs afterwards, without the result."""
        return self._followed_by(other) if isinstance(other, Composition) else self.then(other)

    def _followed_by(self, other: Composition[S]) -> Composition[S]:
        tree = in_series(self.as_part(), other.as_part())
        return Composition(tree, other.result, self.app or other.app)

    def catch(
        self, handler: Receiver[Failure, Q, S], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Composition[R_co | S]:
        """Return a composition that calls a task with its failure and further arguments.

        The result of the handler replaces the failure, unless the handler raises that again.
        """
        return self.handled_by(_handler_call(handler, args, kwargs, always=False), always=False)

    def always(
        self, handler: Receiver[Failure | None, Q, object], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Composition[R_co]:
        """Return a composition that calls a task at its end, with its failure or with None.

        Its result or failure stays the same.
        """
        return self.handled_by(_handler_call(handler, args, kwargs, always=True), always=True)

    def handled_by(self, call: Composition[Any], *, always: bool) -> Composition[Any]:
        """Return it with a step that `Composable.as_handler` has made."""
        tree = with_handler(self.as_part(), call.tree, always=always)
        result = self.result if always else _either(self.result, call.result)
        return Composition(tree, result, self.app or call.app)

    def options(
        self,
        *,
        deadline: float | str | timedelta | datetime | None = None,
        delay: float | str | timedelta | datetime | None = None,
        priority: Literal["high", "normal", "low"] | None = None,
        tags: Mapping[str, object] | None = None,
    ) -> Composition[R_co]:
        """Return a composition with options.

        It fails unless it has ended at the `deadline`, which counts from the end of the `delay`.
        That holds its first steps back. The `priority` applies to all steps that have none. `tags`
        such as `{"order": 4711}` are for the run that `send` begins.

        Raises:
            ValueError: an option is invalid.
        """
        tree = read_options(delay, priority, deadline).apply(self.tree)
        changed: Composition[R_co] = Composition(tree, self.result, self.app)
        changed.tags = add_tags(self.tags, tags)
        return changed

    def send(self, *, key: str | None = None, restart_failed: bool = False) -> Handle[R_co]:
        """Send it without waiting.

        It is durable when this returns; all sends with one `key` run it once. With
        `restart_failed`, the key starts it again if its run has failed or was cancelled.
        """
        sending.check_given_key(key)
        return sending.dispatcher().send_composition(self, key or "", restart_failed)  # type: ignore[no-any-return]

    def call(
        self,
        *,
        key: str | None = None,
        restart_failed: bool = False,
        timeout: float | str | timedelta | datetime | None = None,
    ) -> R_co:
        """Send it, wait, and return its result; raises `CallFailed` or `TimedOut`."""
        return self.send(key=key, restart_failed=restart_failed).result(timeout)

    async def asend(self, *, key: str | None = None, restart_failed: bool = False) -> Handle[R_co]:
        """Do the same as `send`, without blocking the event loop."""
        sending.check_given_key(key)
        return await sending.dispatcher().asend_composition(self, key or "", restart_failed)  # type: ignore[no-any-return]

    async def acall(
        self,
        *,
        key: str | None = None,
        restart_failed: bool = False,
        timeout: float | str | timedelta | datetime | None = None,
    ) -> R_co:
        """Do the same as `call`, without blocking the event loop."""
        return await (await self.asend(key=key, restart_failed=restart_failed)).aresult(timeout)


class Composable(ABC, Generic[P, R]):
    """What can be a step: a task, an approval, or a chain of these."""

    _depth = 0
    """The number of chains around its innermost task."""

    @abstractmethod
    def s(self, /, *args: P.args, **kwargs: P.kwargs) -> Composition[R]:
        """Return a call with these arguments, without sending it; wrong ones raise `TypeError`."""

    @abstractmethod
    def after_result(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Composition[R]:
        """Return a call whose first argument is the result of an earlier step."""

    @property
    @abstractmethod
    def outline(self) -> tuple[Converter, Any]:
        """The converter of its result, and its app."""

    def as_handler(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], *, always: bool
    ) -> Composition[R]:
        """Return a call whose first argument is a failure; only a task has one."""
        raise TypeError(
            "a handler is one task, not a chain or an approval; that task may return a composition"
        )

    @overload
    def map(
        self: SingleReceiver[T, S],
        values: Iterable[T],
        *,
        on_failure: Literal["fail", "omit"] = "fail",
        omit_cancelled: bool = False,
    ) -> Composition[list[S]]: ...
    @overload
    def map(
        self: SingleReceiver[T, S], values: Iterable[T], *, on_failure: Literal["keep"]
    ) -> Composition[list[S | Failure]]: ...
    def map(
        self, values: Iterable[Any], *, on_failure: str = "fail", omit_cancelled: bool = False
    ) -> Composition[list[Any]]:
        """Return a call for each value.

        They run in parallel, and the result is the list of their results, in order.

        With `on_failure="omit"`, the list lacks the results of failed calls. With `"keep"`, it
        has a `Failure` in their place. With `omit_cancelled`, the list lacks only the items that
        are cancelled; a failed item still fails the map until its retry succeeds.
        """
        from flowctl.portable.converters.conversion import list_of  # its imports take time

        refuse_text(values, "map")
        if on_failure not in ("fail", "omit", "keep"):
            raise ValueError(
                f'invalid on_failure {on_failure!r}: expected "fail", "omit" or "keep"'
            )
        step = composable(self)
        result, app = step.outline
        items = (_call_for_item(step, index, value) for index, value in enumerate(values))
        tree = in_parallel((item.as_part() for item in items), on_failure=on_failure)
        if omit_cancelled:
            tree = omitting_cancelled(tree)
        return Composition(tree, list_of(_in_list(result, on_failure)), app)

    def catch(
        self, handler: Receiver[Failure, Q, S], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Chain[P, R | S]:
        """Return a chain whose calls each have this handler; see `Composition.catch`."""
        call = _handler_call(handler, args, kwargs, always=False)
        result = _either(self.outline[0], call.result)
        return _Changed(self, lambda body: body.handled_by(call, always=False), result)

    def always(
        self, handler: Receiver[Failure | None, Q, object], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Chain[P, R]:
        """Return a chain whose calls each have this handler; see `Composition.always`."""
        call = _handler_call(handler, args, kwargs, always=True)
        return _Changed(self, lambda body: body.handled_by(call, always=True), self.outline[0])

    def __or__(self, other: SingleReceiver[R, S], /) -> Chain[P, S]:
        """Return a chain: the other task receives the result of this one."""
        return _InSeries(self, composable(other))


class Chain(Composable[P, R]):
    """Tasks that are composed before their arguments are known, such as `parse | store`."""

    def send(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Send it with these arguments, without waiting."""
        return self.s(*args, **kwargs).send()

    def call(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Send it with these arguments, wait, and return its result."""
        return self.s(*args, **kwargs).call()

    def options(
        self,
        *,
        deadline: float | str | timedelta | datetime | None = None,
        delay: float | str | timedelta | datetime | None = None,
        priority: Literal["high", "normal", "low"] | None = None,
        tags: Mapping[str, object] | None = None,
    ) -> Chain[P, R]:
        """Return a chain whose calls each have these options; see `Composition.options`."""
        return with_options(self, read_options(delay, priority, deadline), add_tags((), tags))


class _Changed(Chain[P, R]):
    """A task or chain whose calls get a handler or options."""

    def __init__(
        self,
        inner: Composable[P, Any],
        change: Callable[[Composition[Any]], Composition[Any]],
        result: Converter,
    ) -> None:
        self._inner = inner
        self._change = change
        self._result = result
        self._depth = 1 + inner._depth  # noqa: SLF001
        check_depth(self._depth)

    def s(self, /, *args: P.args, **kwargs: P.kwargs) -> Composition[R]:
        return self._change(self._inner.s(*args, **kwargs))

    def after_result(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Composition[R]:
        return self._change(self._inner.after_result(args, kwargs))

    @property
    def outline(self) -> tuple[Converter, Any]:
        return self._result, self._inner.outline[1]


def with_options(step: Composable[P, R], options: StepOptions, tags: Any = ()) -> Chain[P, R]:
    """Return a chain whose calls each have options."""
    return _Changed(
        step, lambda calls: calls.options(**options._asdict(), tags=tags), step.outline[0]
    )


class _InSeries(Chain[P, R]):
    """Tasks of which each receives the result of the previous one; a long chain is not nested."""

    def __init__(self, first: Composable[P, Any], second: Composable[Any, R]) -> None:
        self._steps: tuple[Composable[Any, Any], ...] = ()
        for side in (first, second):
            if isinstance(side, _InSeries):
                self._steps += side._steps  # noqa: SLF001
                self._depth = max(self._depth, side._depth)  # noqa: SLF001
            else:
                self._steps += (side,)
                self._depth = max(self._depth, side._depth + 1)  # noqa: SLF001
        check_depth(self._depth)

    def s(self, /, *args: P.args, **kwargs: P.kwargs) -> Composition[R]:
        return self._continue(self._steps[0].s(*args, **kwargs))

    def after_result(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Composition[R]:
        return self._continue(self._steps[0].after_result(args, kwargs))

    @property
    def outline(self) -> tuple[Converter, Any]:
        return self._steps[-1].outline[0], self._steps[0].outline[1]

    def _continue(self, calls: Composition[Any]) -> Composition[Any]:
        for step in self._steps[1:]:
            calls |= step.after_result((), {})
        return calls


class _SameInput(Chain[..., Any]):
    """Tasks that run in parallel with the same arguments."""

    def __init__(self, branches: Sequence[Composable[Any, Any]], on_failure: str) -> None:
        self._branches = branches
        self._on_failure = on_failure
        self._depth = 1 + max(branch._depth for branch in branches)  # noqa: SLF001
        check_depth(self._depth)

    def s(self, /, *args: Any, **kwargs: Any) -> Composition[Any]:
        return self._collect([branch.s(*args, **kwargs) for branch in self._branches])

    def after_result(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Composition[Any]:
        return self._collect([branch.after_result(args, kwargs) for branch in self._branches])

    @property
    def outline(self) -> tuple[Converter, Any]:
        outlines = [branch.outline for branch in self._branches]
        results = [_in_list(result, self._on_failure) for result, _ in outlines]
        return _as_list(_tuple_of(results)), outlines[0][1]

    def _collect(self, calls: Sequence[Composition[Any]]) -> Composition[Any]:
        tree = in_parallel((call.as_part() for call in calls), on_failure=self._on_failure)
        return Composition(tree, *self.outline)


def _call_for_item(step: Composable[Any, Any], index: int, value: Any) -> Composition[Any]:
    try:
        return step.s(value)
    except TypeError as error:
        raise TypeError(f"map(): the item at index {index}: {error}") from error


def _handler_call(
    handler: Any, args: tuple[Any, ...], kwargs: dict[str, Any], *, always: bool
) -> Composition[Any]:
    if isinstance(handler, Composition):
        method = "always" if always else "catch"
        raise TypeError(f"a handler is a task; give its arguments after it: {method}(task, ...)")
    return composable(handler).as_handler(args, kwargs, always=always)


def composable(value: Any) -> Composable[Any, Any]:
    """Return a task or chain; raises TypeError for anything else."""
    if isinstance(value, Composable):
        return value
    if isinstance(value, Composition):
        raise TypeError("expected a task, got a composition; write `first | second` to run both")
    raise TypeError(f"expected a task of an App, got {value!r}")


def refuse_text(values: object, method: str) -> None:
    """Raise TypeError for text or bytes in place of values; each character would become a call."""
    if isinstance(values, (str, bytes, bytearray, memoryview)):
        raise TypeError(
            f"{method}() takes several values, got {type(values).__name__}; "
            f"write {method}([value]) for one call, "
            f"or {method}(list(value)) for one call for each element"
        )


def refuse_endless(values: Iterable[T], error: type[Exception] = ValueError) -> Iterator[T]:
    """Yield the values of `send_many`, which holds all in memory.

    A source without a length has a limit.
    """
    is_limited = not isinstance(values, Sized)
    for count, value in enumerate(values):
        if is_limited and count == MOST_OF_ITERATOR:
            raise error(
                f"send_many() got an iterator of more than {MOST_OF_ITERATOR:,} values, and has "
                "sent none; send them in parts, or as a list"
            )
        yield value


def are_of_tasks(parts: Sequence[Any]) -> bool:
    """Return whether the arguments of `parallel` or `pipeline` are tasks, not `Flow` sockets."""
    return any(isinstance(part, (Composable, Composition)) for part in flattened(parts))


def pipeline(*steps: Any) -> Any:
    """Return the same as `first | second | ...`."""
    chained, *others = flattened(with_lists(steps))
    for step in others:
        chained |= step
    return chained


def parallel(*branches: Any, errors: str = "stop") -> Any:
    """Return compositions, or tasks with the same arguments, that run in parallel.

    The result of single compositions is a tuple; that of a list of them, or of tasks, is a list.
    With `errors="keep"`, it has a `Failure` in the place of each failed branch.
    """
    if errors not in ("stop", "keep"):
        raise ValueError(f'invalid errors {errors!r}: expected "stop" or "keep"')
    on_failure = "keep" if errors == "keep" else "fail"

    branches = with_lists(branches)
    parts = flattened(branches)
    if parts and not any(isinstance(part, Composition) for part in parts):
        return _SameInput([composable(part) for part in parts], on_failure)
    if others := [part for part in parts if not isinstance(part, Composition)]:
        raise TypeError(
            f"parallel() got compositions and {others[0]!r}; add its arguments: .s(...)"
        )

    result = _tuple_of([_in_list(part.result, on_failure) for part in parts])
    is_list = any(isinstance(branch, (list, tuple)) for branch in branches)
    app = next((part.app for part in parts if part.app), None)
    tree = in_parallel((part.as_part() for part in parts), on_failure=on_failure)
    return Composition(tree, _as_list(result) if is_list else result, app)


def _tuple_of(results: list[Converter]) -> Converter:
    from flowctl.portable.converters.conversion import tuple_of  # its imports take time

    return tuple_of(results)


def _either(first: Converter, second: Converter) -> Converter:
    from flowctl.portable.converters.conversion import union_of  # its imports take time

    return first if first is second else union_of([first, second])


def _in_list(result: Converter, on_failure: str) -> Converter:
    """Return the converter of the place of a branch in the list of results."""
    from flowctl.portable.converters.conversion import FAILURE  # its imports take time

    return _either(result, FAILURE) if on_failure == "keep" else result


def _as_list(converter: Converter) -> Converter:
    return converter._replace(
        name="list", load=lambda value: list(converter.load(value)), load_all=None
    )


def with_lists(parts: Sequence[Any]) -> tuple[Any, ...]:
    """Return the arguments of `parallel` or `pipeline`, with lists in place of iterators."""
    lazy = (Iterator, ValuesView)
    return tuple(_listed(part) if isinstance(part, lazy) else part for part in parts)


def _listed(parts: Iterable[Any]) -> list[Any]:
    """Return parts as a list; an endless source is read only up to the limit of steps."""
    listed = []
    size = 0
    for part in parts:
        listed.append(part)
        size += max(part.tree.size, 1) if isinstance(part, Composition) else 1
        check_size(size)
    return listed


def flattened(parts: Sequence[Any]) -> list[Any]:
    """Return the arguments of `parallel` or `pipeline`, with the items of lists in their place."""
    return [
        item for part in parts for item in (part if isinstance(part, (list, tuple)) else (part,))
    ]

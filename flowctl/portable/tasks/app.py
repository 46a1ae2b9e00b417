"""Tasks in code: `App` declares a network, and each `Task` is a function that can be sent to it.

The module of an app is imported by the programs that send, and by the executors that run its tasks.
This code only records declarations and checks arguments: `flowctl.authoring` makes the recipe, and
`sending` delivers calls.
"""

from __future__ import annotations

import functools
import inspect
import sys
import warnings
from collections.abc import (
    AsyncIterator,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal, NoReturn, ParamSpec, TypeVar, overload

from flowctl.portable.converters.conversion import ANY, FAILURE, list_of
from flowctl.portable.converters.record_types import check_names, convert_each
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.failure_values import Failure
from flowctl.portable.formats.function_signatures import signature_of
from flowctl.portable.formats.unset_marks import unmarked
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.approvals import PROCESSOR, Approval, Approved
from flowctl.portable.tasks.compositions import Composable, Composition, refuse_endless, refuse_text
from flowctl.portable.tasks.hooks import Hooks
from flowctl.portable.tasks.signatures import Signature
from flowctl.portable.tasks.step_options import StepOptions, read_options
from flowctl.portable.tasks.steps import ARGUMENTS, NOT_DEBOUNCED, NOT_JOINED, Step, kept_arguments
from flowctl.portable.tasks.tags import add_tags

if TYPE_CHECKING:
    from typing import Concatenate, Protocol, Unpack

    from flowctl.portable.tasks.compositions import Receiver, SingleReceiver
    from flowctl.portable.tasks.events import Event
    from flowctl.portable.tasks.handles import Handle
    from flowctl.portable.tasks.options import (
        AppOptions,
        EventOptions,
        PlugOptions,
        ProcessorKeys,
        TaskOptions,
    )
    from flowctl.portable.tasks.pending_approvals import Tags
    from flowctl.portable.tasks.runs import DeletedCalls, Run
    from flowctl.portable.tasks.schedules import Schedules, UnsavedSchedule

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")
Hook = TypeVar("Hook", bound=Callable[[], object])
CallHook = TypeVar("CallHook", bound=Callable[["Context"], object])

SHARED = "tasks"
"""The processor of the tasks that name none."""
_OF_CELERY = {
    "delay": "{}.send(...)",
    "apply_async": "{}.options(delay=..., key=...).send(...)",
    "retry": "raise Retry(after=...) in {}()",
    "request": "@app.task(context=True) above {}(context, ...)",
}
_INSTEAD_IN_STEP = {
    "key": "give it to the send of the composition: .send(key=...)",
    "restart_failed": "give it to the send of the composition, with its key",
    "timeout": "use `deadline`, or limit the wait for the composition: .call(timeout=...)",
    "expires": "use `deadline`",
    "tags": "give them to the composition that a program sends: .options(tags=...).send()",
}
"""What replaces the options that only a send can have."""


@dataclass(frozen=True)
class Context:
    """The running call: the first argument of a task that is declared with `context=True`."""

    call_id: str = ""
    run_id: str = ""
    socket: str = ""
    network: str = ""
    parent: str = ""
    """The call that sent this one; empty for calls from clients and schedules."""
    attempt: int = 1
    due_at: datetime | None = None
    """The due time of a scheduled run."""
    emit: Callable[[str, Any], None] = field(default=lambda channel, value: None, repr=False)
    """Sends a JSON value to the followers of the call, on the channel `log` or `data`."""

    read_run_input: Callable[[Any], Any] | None = field(default=None, repr=False)
    tags: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)
    """The tags of the run; of several values, that of this call or of the nearest earlier one."""

    def run_input(self, task: Receiver[T, ..., Any]) -> T:
        """Return the first argument of the call that began this run.

        That must be a call of `task`.

        Raises:
            RuntimeError: the run began elsewhere, or that input is a large value or not on record.
        """
        if self.read_run_input is None:
            raise RuntimeError("a plain call of a task has no run; send it")
        return self.read_run_input(task)  # type: ignore[no-any-return]

    def progress(self, value: object) -> None:
        """Report a JSON value, which `Handle.progress` returns until the next one."""
        self.emit("data", unmarked(ANY.dump(value)))


class Sender(Composable[P, R]):
    """Sends calls of a task, with options.

    Wrong arguments raise `TypeError`, and nothing is sent.
    """

    def __init__(self, task: Task[Any, Any], options: dict[str, Any]) -> None:
        self._task = task
        self._options = options

    def options(  # noqa: PLR0913 - they are keywords
        self,
        *,
        delay: float | str | timedelta | datetime | None = None,
        key: str | None = None,
        timeout: float | str | timedelta | datetime | None = None,
        priority: Literal["high", "normal", "low"] | None = None,
        expires: float | str | timedelta | datetime | None = None,
        parent: Context | None = None,
        tags: Mapping[str, object] | None = None,
        separate: bool | None = None,
        deadline: float | str | timedelta | datetime | None = None,
        restart_failed: bool | None = None,
    ) -> Sender[P, R]:
        """Return a sender with options; the task itself is unchanged.

        `delay` holds the call back, for a duration or until a time. All sends with one `key` run
        the task once. `timeout` limits how long `call` waits, and `stream` for each value; the call
        itself continues. Later calls of the run inherit the `priority`. A call that has not started
        when it `expires` fails. A batch function names with `parent` which of its calls sends.
        `tags` such as `{"order": 4711}` are added to the run, for `flowctl find`. In a task,
        `separate` starts a new run instead of continuing that of the sender. With
        `restart_failed`, the key starts a new call if its run has failed or was cancelled.

        A step of a composition can have `delay`, `priority` and `deadline`; only a step has the
        last. See `Composition.options`.
        """
        sending.check_key(key)

        given: dict[str, object] = {
            "delay": delay,
            "key": key,
            "timeout": timeout,
            "parent": parent,
            "priority": priority,
            "expires": expires,
            "separate": separate,
            "deadline": deadline,
            "restart_failed": restart_failed,
        }
        if tags is not None:
            given["tags"] = add_tags(self._options.get("tags", ()), tags)

        chosen = {name: value for name, value in given.items() if value is not None}
        return Sender(self._task, {**self._options, **chosen})

    def send(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Send a call without waiting for it. It is durable when this returns."""
        return sending.dispatcher().send(self._request(args, kwargs))  # type: ignore[no-any-return]

    def answer(self, /, **argument: object) -> Handle[R]:
        """Send one argument to the join of the task, such as `ship.answer(payment=paid)`.

        Plugs bring the others.
        """
        task = self._task
        if len(argument) != 1 or "join" not in task.recipe_keys:
            raise TypeError(
                f"{task.name}.answer() takes one keyword argument of a task with `join`"
            )
        converters = task.signature.converters
        try:
            check_names(argument, converters, (), "argument")
            values = convert_each(argument, {name: converters[name].dump for name in argument})
        except Mismatch as error:
            raise TypeError(f"{task.name}(): {error}") from None
        request = sending.Request(task, values, is_for_join=True, **self._send_options())
        return sending.dispatcher().send(request)  # type: ignore[no-any-return]

    def send_many(self: SingleReceiver[T, R], values: Iterable[T]) -> list[Handle[R]]:
        """Send a call for each value, much faster than one by one.

        Each begins a run; none is sent if one is wrong.
        """
        refuse_text(values, "send_many")
        sender: Any = self
        requests = [sender._later_request(value) for value in refuse_endless(values)]  # noqa: SLF001
        return sending.dispatcher().send_many(requests) if requests else []

    def call(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Send a call, wait, and return its result; raises `CallFailed` or `TimedOut`."""
        return sending.dispatcher().call(self._request(args, kwargs))  # type: ignore[no-any-return]

    async def asend(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Do the same as `send`, without blocking the event loop."""
        return await sending.dispatcher().asend(self._request(args, kwargs))  # type: ignore[no-any-return]

    async def acall(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Do the same as `call`, without blocking the event loop."""
        return await sending.dispatcher().acall(self._request(args, kwargs))  # type: ignore[no-any-return]

    def stream(self, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[Any]:
        """Send a call of a task with `stream=True`, and return an iterator of its values."""
        request = self._request(args, kwargs)
        return sending.dispatcher().send_stream(request).stream(request.timeout)  # type: ignore[no-any-return]

    async def astream(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[Any]:
        """Yield the same as `stream`, without blocking the event loop."""
        request = self._request(args, kwargs)
        handle = await sending.dispatcher().asend_stream(request)
        async for value in handle.astream(request.timeout):
            yield value

    def s(self, /, *args: P.args, **kwargs: P.kwargs) -> Composition[R]:
        """Return a call with these arguments as a step of a composition, without sending it."""
        try:
            return self._as_step(self._task.signature.dump(args, kwargs), ARGUMENTS)
        except Mismatch as error:
            raise self._step_error(error) from None

    def after_result(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Composition[R]:
        """Return a call whose first argument is the result of an earlier step."""
        try:
            return self._as_step(self._task.signature.dump_rest(args, kwargs))
        except Mismatch as error:
            raise self._step_error(error) from None

    def as_handler(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], *, always: bool
    ) -> Composition[R]:
        """Return a call whose first argument is a failure, or with `always` also None."""
        name = self._task.name
        if "deadline" in self._options:
            raise TypeError(
                f"{name}(): a handler cannot have a `deadline`; give its task a `timeout`"
            )

        call = self.after_result(args, kwargs)
        for parameter, of_parameter in list(self._task.signature.converters.items())[:1]:
            try:
                of_parameter.load(FAILURE.dump(Failure("example")))
                if always:
                    of_parameter.load(None)
            except Mismatch:
                needed = "Failure | None" if always else "Failure"
                raise TypeError(
                    f"{name}(): the first parameter of this handler receives `{needed}`, "
                    f"but it is `{parameter}: {of_parameter.name}`"
                ) from None
        return call

    def _step_error(self, error: Mismatch) -> TypeError:
        text = f"{self._task.name}(): {error}"
        lacks_joined = "join" in self._task.recipe_keys and "missing" in str(error)
        return TypeError(f"{text}; {NOT_JOINED}" if lacks_joined else text)

    @property
    def outline(self) -> tuple[Converter, App]:
        """The converter of its result as a step, and its app.

        As a step, a generator has the list of its values.
        """
        signature = self._task.signature
        result = list_of(signature.yields) if signature.is_generator else signature.result
        return result, self._task.app

    def _as_step(self, arguments: dict[str, Any], content_type: str = "") -> Composition[R]:
        if "debounce" in self._task.recipe_keys:
            warnings.warn(f"{self._task.name}(): {NOT_DEBOUNCED}", stacklevel=3)
        step = Step(self._task, kept_arguments(arguments), content_type)
        tree = self._step_options().apply(step) if self._options else step
        return Composition(tree, *self.outline)

    def _step_options(self) -> StepOptions:
        for name in self._options:
            if name not in StepOptions._fields:
                remedy = _INSTEAD_IN_STEP.get(name, "it applies only to a send")
                raise TypeError(f"{self._task.name}(): a step cannot have `{name}`; {remedy}")
        return read_options(**self._options)

    def _send_options(self) -> dict[str, Any]:
        if "deadline" in self._options:
            name = self._task.name
            raise TypeError(
                f"{name}(): only a composition can have a `deadline`; send or return "
                f"{name}.options(deadline=...).s(...), a composition of one step"
            )
        if self._options.get("restart_failed") and not self._options.get("key"):
            raise TypeError(f"{self._task.name}(): `restart_failed` needs a `key`")
        return self._options

    def _later_request(self, value: Any) -> sending.Request:
        request = self._request((value,), {})
        return request._replace(arguments=kept_arguments(request.arguments))

    def _request(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> sending.Request:
        task = self._task
        try:
            options = self._send_options()
            # A key compares its arguments with those of other senders, which write bytes as base64.
            dump = task.signature.dump if options.get("key") else task.signature.dump_with_bytes
            return sending.Request(task, dump(args, kwargs), **options)
        except Mismatch as error:
            raise TypeError(f"{task.name}(): {error}") from None


class Task(Sender[P, R]):
    """A function that `App.task` declared. Calling it runs the plain function in this process."""

    __name__: str
    __qualname__: str

    def __init__(
        self, app: App, function: Any, name: str, processor: str, context: bool, keys: Any
    ) -> None:
        functools.update_wrapper(self, function)
        super().__init__(self, {})
        self.app = app
        self.takes_context = context
        self.function: Callable[..., Any] = function
        self.name: str = name or function.__name__
        self.processor = processor
        self.socket = f"{processor}.{self.name}"
        """Its name in commands, such as `tasks.invoice`."""
        self.recipe_keys: dict[str, Any] = keys

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Run the function here, without checks; with `context=True` it gets an empty `Context`."""
        context: Any = Context(socket=self.socket, network=self.app.name)
        if self.takes_context and "batch" in self.recipe_keys:
            context = [context] * len(next(iter([*args, *kwargs.values()]), ()))  # type: ignore[arg-type]
        first = [context] if self.takes_context else []
        return self.function(*first, *args, **kwargs)  # type: ignore[no-any-return]

    def __repr__(self) -> str:
        return f"Task({self.app.name + '/' + self.socket!r})"

    if not TYPE_CHECKING:  # type checkers would accept every name

        def __getattr__(self, name):
            if name not in _OF_CELERY:
                return object.__getattribute__(self, name)
            remedy = _OF_CELERY[name].format(self.__name__)
            raise AttributeError(f'a task has no "{name}"; write {remedy}')

    def __reduce__(self) -> str:
        return self.__qualname__  # by name, like a function

    @functools.cached_property
    def signature(self) -> Signature:
        """The converters; compiled at the first use, when the classes in the annotations exist."""
        is_batch = "batch" in self.recipe_keys
        return Signature(self.function, int(self.takes_context), is_batch=is_batch)

    def handle(self, call_id: str = "", *, key: str = "") -> Handle[R]:
        """Return the handle of a call of this task, which any process may have sent.

        Give the ID of the call, or the `key` of its send. If no call has that key, the `status` of
        the handle is `unknown`.
        """
        if call_id and key:
            raise TypeError(f"{self.name}.handle() takes either the ID of a call or a `key`")
        from flowctl.portable.tasks.derived_ids import normalized_id  # `uuid` takes time to import

        sending.check_key(None if key == "" else key)
        call_id = normalized_id(call_id)
        if key:
            call_id = sending.dispatcher().run_client(self.app).id_of_key(self, key)
        return sending.dispatcher().handle(self, call_id)  # type: ignore[no-any-return]

    async def ahandle(self, *, key: str) -> Handle[R]:
        """Return the same as `handle(key=...)`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.handle(key=key))

    def schedule(  # noqa: PLR0913 - they are keywords
        self,
        key: str,
        *,
        cron: str | None = None,
        every: float | str | timedelta | None = None,
        at: str | datetime | None = None,
        timezone: str = "UTC",
        tags: Mapping[str, object] | None = None,
        catchup: Literal["skip", "once", "all"] = "once",
        overlap: Literal["allow", "skip", "queue-one"] = "allow",
        paused: bool | None = None,
    ) -> UnsavedSchedule[P]:
        """Describe a run-time schedule of this task; `.save(ARGUMENTS)` creates or replaces it.

        Give one of `cron`, `every` and `at`. The `tags` select the schedule in `schedules`, and its
        runs get them. Without `paused`, a paused schedule with this key stays paused.
        """
        from flowctl.portable.tasks.schedules import UnsavedSchedule  # a send does not need it

        times = {"cron": cron, "every": every, "at": at, "timezone": timezone}
        rules = {"tags": tags, "catchup": catchup, "overlap": overlap, "paused": paused}
        return UnsavedSchedule(self, key, {**times, **rules})

    @property
    def schedules(self) -> Schedules:
        """The run-time schedules of this task, to list, pause, resume or delete them."""
        from flowctl.portable.tasks.schedules import Schedules

        return Schedules(self.app, self)


if TYPE_CHECKING:

    class AsyncTask(Task[P, R]):
        """The task of an `async def` function, for type checkers."""

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R]:  # type: ignore[override]
            """Return the coroutine of the function."""
            ...

    _Awaited = Coroutine[Any, Any, R]
    _WithContext = Callable[Concatenate[Context, P], R]
    # Without overloads for it, pyright infers no result for a function that always raises.
    _Never = TypeVar("_Never", bound=NoReturn)

    # mypy needs the overloads for a plain `Composition`, although the unions include it.
    class _Decorator(Protocol):
        @overload
        def __call__(self, function: Callable[P, _Never], /) -> Task[P, _Never]: ...  # type: ignore[overload-overlap]
        @overload
        def __call__(self, function: Callable[P, _Awaited[_Never]], /) -> AsyncTask[P, _Never]: ...
        @overload
        def __call__(
            self, function: Callable[P, _Awaited[Composition[R]]], /
        ) -> AsyncTask[P, R]: ...
        @overload
        def __call__(
            self, function: Callable[P, _Awaited[Composition[R] | R]], /
        ) -> AsyncTask[P, R]: ...
        @overload
        def __call__(self, function: Callable[P, Composition[R]], /) -> Task[P, R]: ...
        @overload
        def __call__(self, function: Callable[P, Composition[R] | R], /) -> Task[P, R]: ...

    class _ContextDecorator(Protocol):
        @overload
        def __call__(self, function: _WithContext[P, _Never], /) -> Task[P, _Never]: ...  # type: ignore[overload-overlap]
        @overload
        def __call__(
            self, function: _WithContext[P, _Awaited[_Never]], /
        ) -> AsyncTask[P, _Never]: ...
        @overload
        def __call__(
            self, function: _WithContext[P, _Awaited[Composition[R]]], /
        ) -> AsyncTask[P, R]: ...
        @overload
        def __call__(
            self, function: _WithContext[P, _Awaited[Composition[R] | R]], /
        ) -> AsyncTask[P, R]: ...
        @overload
        def __call__(self, function: _WithContext[P, Composition[R]], /) -> Task[P, R]: ...
        @overload
        def __call__(self, function: _WithContext[P, Composition[R] | R], /) -> Task[P, R]: ...


class App:
    """A network that is declared in code; `flowctl apply shop.tasks:app` applies it.

    Options are the keys of a recipe (see `flowctl explain`): those of the network, and those of
    processors, which apply to each processor with tasks. `include` names further modules with
    tasks, which `apply` imports. The first send connects, to `state` and `broker` or else to those
    of the settings.

    >>> app = App("shop", concurrency=4)
    >>> @app.task(retry=3)
    ... def total(prices: list[int]) -> int:
    ...     return sum(prices)
    >>> total, total([1, 2])
    (Task('shop/tasks.total'), 3)
    >>> total.send([1, "2"])
    Traceback (most recent call last):
        ...
    TypeError: total(): prices[1]: expected int, got str '2'
    """

    def __init__(
        self,
        name: str,
        *,
        include: Sequence[str] = (),
        state: str = "",
        broker: str = "",
        **options: Unpack[AppOptions],
    ) -> None:
        self.name = name
        self.urls = {"state": state, "broker": broker}
        self.include = [include] if isinstance(include, str) else list(include)
        self.module: str = sys._getframe(1).f_globals.get("__name__", "")  # noqa: SLF001
        self.recipe_keys: dict[str, Any] = dict(options)

        self.tasks: dict[str, Task[..., Any]] = {}
        """By the names of their sockets."""
        self.processors: dict[str, dict[str, Any]] = {}
        self.plugs: list[tuple[object, object, dict[str, Any]]] = []
        self.plug_positions: list[tuple[str, int, str]] = []
        """The file, line and module that declare each plug."""
        self.approvals: dict[str, Approval[Any, Any]] = {}
        """By the names of their sockets."""
        self.events: dict[str, Event[Any]] = {}
        """By the names of their sockets."""
        self.hooks = Hooks()

    def __repr__(self) -> str:
        return f"App({self.name!r})"

    @property
    def schedules(self) -> Schedules:
        """The run-time schedules of all tasks, to list, pause, resume or delete them."""
        from flowctl.portable.tasks.schedules import Schedules  # a send does not need it

        return Schedules(self)

    @overload
    def task(self, function: Callable[P, _Never], /) -> Task[P, _Never]: ...  # type: ignore[overload-overlap]
    @overload
    def task(self, function: Callable[P, _Awaited[_Never]], /) -> AsyncTask[P, _Never]: ...
    @overload
    def task(self, function: Callable[P, _Awaited[Composition[R]]], /) -> AsyncTask[P, R]: ...
    @overload
    def task(self, function: Callable[P, _Awaited[Composition[R] | R]], /) -> AsyncTask[P, R]: ...
    @overload
    def task(self, function: Callable[P, Composition[R]], /) -> Task[P, R]: ...
    @overload
    def task(self, function: Callable[P, Composition[R] | R], /) -> Task[P, R]: ...
    @overload
    def task(
        self,
        /,
        *,
        batch: Mapping[str, object],
        context: bool = False,
        name: str = "",
        processor: str = SHARED,
        **options: Unpack[TaskOptions],
    ) -> Callable[[Callable[..., Any]], Task[..., Any]]: ...
    @overload
    def task(
        self,
        /,
        *,
        context: Literal[True],
        name: str = "",
        processor: str = SHARED,
        **options: Unpack[TaskOptions],
    ) -> _ContextDecorator: ...
    @overload
    def task(
        self,
        /,
        *,
        context: Literal[False] = False,
        name: str = "",
        processor: str = SHARED,
        **options: Unpack[TaskOptions],
    ) -> _Decorator: ...
    def task(
        self,
        function: Any = None,
        /,
        *,
        context: bool = False,
        name: str = "",
        processor: str = SHARED,
        **options: Any,
    ) -> Any:
        """Declare a function as a task: `@app.task`, or `@app.task(retry=3, cron="0 3 * * *")`.

        Options are the keys of a socket in a recipe. Tasks share the processor `tasks` unless they
        name another. With `context=True`, the first parameter receives the `Context` of the call.
        With `batch={"size": 32}`, callers send single values, and each parameter receives a list.
        """

        def declare(function: Any) -> Task[..., Any]:
            _check_function(function, context)
            task: Task[..., Any] = Task(self, function, name, processor, context, options)
            other = self.tasks.get(task.socket, task)
            # A module that runs as a script and is also imported declares its tasks twice.
            if _title(other) != _title(task) and "__main__" not in (
                _title(other)[0],
                _title(task)[0],
            ):
                raise ValueError(
                    f"{'.'.join(_title(other))} and {'.'.join(_title(task))} are both named "
                    f'"{task.name}"; give one of them another: @app.task(name="...")'
                )
            self.tasks[task.socket] = task
            return task

        return declare if function is None else declare(function)

    @overload
    def approval(
        self,
        name: str,
        annotation: type[T],
        /,
        *,
        timeout: str | float | timedelta | None = None,
        link: str = "",
        notify: Task[..., Any] | None = None,
        with_approver: Literal[False] = False,
    ) -> Approval[T, T]: ...
    @overload
    def approval(
        self,
        name: str,
        annotation: type[T],
        /,
        *,
        timeout: str | float | timedelta | None = None,
        link: str = "",
        notify: Task[..., Any] | None = None,
        with_approver: Literal[True],
    ) -> Approval[T, Approved[T]]: ...
    def approval(
        self,
        name: str,
        annotation: Any,
        /,
        *,
        timeout: str | float | timedelta | None = None,
        link: str = "",
        notify: Task[..., Any] | None = None,
        with_approver: bool = False,
    ) -> Approval[Any, Any]:
        """Declare a step at which a person approves or rejects a value of this type.

        Its result is the value, or `with_approver` an `Approved` with the name of the person.
        Without a decision within `timeout`, its call fails. `link` is the address of the HTTP API,
        for links that decide. The task `notify` receives `{id, value, link, expires_at}` for each
        value that begins to wait.
        """
        keys = {"timeout": timeout, "link": link, "with_approver": with_approver}
        processor = self.processors.setdefault(PROCESSOR, {})
        processor.setdefault("type", "approval")
        sockets = processor.setdefault("sockets", {})
        sockets[name] = {key: value for key, value in keys.items() if value}
        approval: Approval[Any, Any] = Approval(self, name, annotation, with_approver=with_approver)
        self.approvals[approval.socket] = approval
        if notify is not None:
            self._add_plug(approval.socket, notify, {"on": "request"})
        return approval

    def event(
        self,
        name: str,
        annotation: type[T],
        /,
        *,
        by: str,
        keep: str | float | timedelta = "1d",
        undelivered: Task[..., Any] | None = None,
        **options: Unpack[EventOptions],
    ) -> Event[T]:
        """Declare an event of this type, for which a step can wait: `paid.wait(7, timeout="3d")`.

        The field `by` of an event is its name. One step that waits under this name receives the
        event. An event that arrives first is kept for the time `keep`. Then it fails as
        `undelivered`, and the task `undelivered` receives that failure.
        """
        from flowctl.portable.tasks import events  # few apps need it

        event: Event[T] = events.Event(self, name, annotation)
        processor = self.processors.setdefault(events.PROCESSOR, {})
        processor.setdefault("type", "event")
        sockets = processor.setdefault("sockets", {})
        sockets[name] = {"named_by": by, "timeout": keep, **options}
        sockets[event.waits.name] = {}
        self.events[event.socket] = event
        if undelivered is not None:
            self._add_plug(event.socket, undelivered, {"on": "error"})
        return event

    def processor(self, name: str, /, **options: Unpack[ProcessorKeys]) -> None:
        """Set the recipe keys of a processor.

        It is one that tasks name, or another, such as a gate or a pipeline.
        """
        self.processors.setdefault(name, {}).update(options)

    def plug(
        self,
        source: Task[..., Any] | Approval[Any, Any] | str,
        target: Task[..., Any] | Approval[Any, Any] | str,
        /,
        **options: Unpack[PlugOptions],
    ) -> None:
        """Forward the results of a task or socket (with `on="error"` its failures) to another."""
        ends = [end.socket if isinstance(end, Approval) else end for end in (source, target)]
        self._add_plug(ends[0], ends[1], dict(options))

    def _add_plug(self, source: object, target: object, options: dict[str, Any]) -> None:
        self.plugs.append((source, target, options))
        caller = sys._getframe(2)  # noqa: SLF001
        module = caller.f_globals.get("__name__", "")
        self.plug_positions.append((caller.f_code.co_filename, caller.f_lineno, module))

    def before_import(self, hook: Hook, /) -> Hook:
        """Run a function before `apply` or an executor imports the other modules with tasks."""
        self.hooks.before_import.append(_checked_hook(hook))
        return hook

    def on_start(self, hook: Hook, /) -> Hook:
        """Run a function in each executor before its first call.

        If it raises, the processor is in error.
        """
        self.hooks.on_start.append(_checked_hook(hook))
        return hook

    def on_stop(self, hook: Hook, /) -> Hook:
        """Run a function in each executor after its last call, unless the executor is killed."""
        self.hooks.on_stop.append(_checked_hook(hook))
        return hook

    def around_call(self, hook: CallHook, /) -> CallHook:
        """Run each call inside a function that takes the `Context`.

        The function yields once or returns a context manager.

        The exception of a call is raised at the `yield`. An exception of the hook fails the call.
        """
        self.hooks.around_call.append(_checked_hook(hook, "context"))
        return hook

    def list_runs(
        self, tags: Tags | None = None, *, status: str | Iterable[str] = (), limit: int = 100
    ) -> list[Run]:
        """Return the newest runs with all these tags, each with its handle.

        Tags are `{"order": 4711}` or `"order=4711"`. A text such as `"order-17"` matches a key, or
        the value of any tag. `status="open"` selects the runs that have not ended.
        """
        return sending.dispatcher().run_client(self).list_runs(tags, status, limit)  # type: ignore[no-any-return]

    async def alist_runs(
        self, tags: Tags | None = None, *, status: str | Iterable[str] = (), limit: int = 100
    ) -> list[Run]:
        """Return the same as `list_runs`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.list_runs(tags, status=status, limit=limit))

    def cancel_runs(self, tags: Tags, *, force: bool = False) -> list[str]:
        """Cancel the work with these tags, and return the IDs of its runs; none if nothing is open.

        A run whose first call has the tags is cancelled as a whole. In other runs, only the tagged
        calls and what follows from them are cancelled, unless `force` is set.

        The request is stored, and applies to all runs that were sent before it, also to steps that
        get the tags later. In a task, it takes effect when the task succeeds, spares the run of the
        task, and has no result.

        Raises:
            Refused: other work of a run would end too. That run continues; the rest is cancelled.
        """
        return sending.dispatcher().run_client(self).cancel_runs(tags, force)  # type: ignore[no-any-return]

    async def acancel_runs(self, tags: Tags, *, force: bool = False) -> list[str]:
        """Do the same as `cancel_runs`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.cancel_runs(tags, force=force))

    def delete_calls(self, tags: Tags, *, force: bool = False) -> DeletedCalls:
        """Delete the records of the ended runs with these tags, with their large values.

        Of a run that also has other work, only the tagged calls are deleted, unless `force` is set.
        The result names the runs that keep records. A deletion cannot be undone.

        The request is stored: work that is cancelled already is erased when it has ended. In a
        task, it takes effect when the task succeeds, and has no result.

        Raises:
            Denied: the account is no application and no operator, or may not read payloads.
        """
        return sending.dispatcher().run_client(self).delete_calls(tags, force)  # type: ignore[no-any-return]

    async def adelete_calls(self, tags: Tags, *, force: bool = False) -> DeletedCalls:
        """Do the same as `delete_calls`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.delete_calls(tags, force=force))

    def close(self) -> None:
        """Close the connections, as the end of the program does; the next send opens them again."""
        sending.dispatcher().close(self)


def _title(task: Task[..., Any]) -> tuple[str, str]:
    return task.__module__, task.__qualname__


def _checked_hook(hook: Any, *parameters: str) -> Any:
    name = getattr(hook, "__name__", repr(hook))
    try:
        with suppress(ValueError):  # some functions written in C have no signature
            signature_of(hook, follow_wrapped=False).bind(*parameters)
    except TypeError:
        raise TypeError(f"the hook must be callable as {name}({', '.join(parameters)})") from None
    if not parameters and (inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook)):
        raise TypeError(f"the hook {name}() must not yield; use @app.on_start and @app.on_stop")
    return hook


def _check_function(function: Any, takes_context: bool) -> None:
    if not (callable(function) and hasattr(function, "__name__")) or isinstance(function, type):
        raise TypeError(
            f"@app.task decorates a function, got {function!r}; "
            'options are keywords: @app.task(name="...")'
        )
    code = getattr(inspect.unwrap(function), "__code__", None)
    if takes_context and code and not code.co_argcount:
        raise TypeError(f"{function.__name__}() has context=True, but no first parameter for it")

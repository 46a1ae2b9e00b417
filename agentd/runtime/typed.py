"""Typed tasks: their annotations convert and check arguments and results.

`form` is the head of the CALL frame, like `call`. `wait` runs a coroutine to its end, for async
hooks.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

from flowctl.portable.converters import unknown_fields
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.failure_values import Failure, set_input
from flowctl.portable.formats.type_marks import split
from flowctl.portable.formats.written_numbers import may_have_decimals
from flowctl.portable.tasks import app
from flowctl.portable.tasks.compositions import Composition
from flowctl.portable.tasks.hooks import run_task
from flowctl.portable.tasks.signatures import Signature, arguments_of, by_position, schema_text
from flowctl.portable.tasks.untyped_receivers import for_untyped_receivers, has_untyped_parameter

from .authoring import Route
from .call_tags import CallTags
from .outputs import PLAIN, is_route
from .tasks import MAKE, OFFERED, Task, describe
from .values import JSON, Fault, read_value, with_digits

_BINARY = (bytes, bytearray, memoryview)
_BYTES = ("bytes", "bytearray")
_RAW = '{"type":"string","format":"binary"}'


class TypedTask(Task):
    """A function of a processor with `typed: true`, or the task of an `App`.

    The task of an `App` has no reserved parameters.
    """

    is_typed = True

    def __init__(
        self, function: Callable[..., Any], wait: Callable[[Any], Any], *, is_webhook: bool = False
    ) -> None:
        declared = function if isinstance(function, app.Task) else None
        super().__init__(declared.function if declared else function)
        self.declared = declared
        self._wait = wait
        self._is_webhook = is_webhook

        try:
            self._signature = self._make_signature()
        except Mismatch as error:
            raise Fault(
                "annotation", f"{getattr(function, '__name__', function)}(): {error}"
            ) from None

        self.offers = () if declared else self.offers
        parameters = self._signature.parameters
        converters = self._signature.converters
        self.arguments = [
            {**describe(position, parameter), "schema": schema_text(converters[parameter.name])}
            for position, parameter in enumerate(parameters)
        ]
        self._parameters = [
            (parameter["name"], parameter["kind"], parameter["has_default"])
            for parameter in self.arguments
        ]

        self.keeps_digits = any(may_have_decimals(one["schema"]) for one in self.arguments)
        self._first_name = parameters[0].name if parameters else ""

        result = self._signature.result
        self.result_schema = _RAW if result.name in _BYTES else schema_text(result)

        self._result = result
        self._yields = self._signature.yields
        if declared and has_untyped_parameter(declared.app):
            self._result = for_untyped_receivers(result)
            self._yields = for_untyped_receivers(self._yields)

    def _make_signature(self) -> Signature:
        declared: app.Task[Any, Any] | None = self.declared
        return declared.signature if declared else Signature(self.function, 0, OFFERED)

    def call(self, value: Any, form: dict[str, Any], offered: dict[str, Any]) -> Any:
        """Call the function with converted arguments; convert what it returns or yields to JSON."""
        try:
            args, kwargs = self._load(self._by_name(value, form), offered)
        except Mismatch as error:
            raise Fault("schema", str(error)) from None

        declared = self.declared
        if declared and (declared.takes_context or declared.app.hooks.around_call):
            result = run_task(declared, context_of(form), args, kwargs, self._wait)
        else:
            result = self.function(*args, **kwargs)

        if type(result) in PLAIN:
            return dump_result(self._result, result)
        if inspect.isgenerator(result):
            return self._generate(result)
        if inspect.isasyncgen(result):
            return self._generate_async(result)
        is_pending = inspect.isawaitable(result)
        return self._await(result) if is_pending else dump_result(self._result, result)

    def _load(
        self, values: dict[str, Any], offered: dict[str, Any]
    ) -> tuple[list[Any], dict[str, Any]]:
        if self._is_webhook:
            with unknown_fields.ignoring():
                return self._signature.load(values, **offered)
        args, kwargs = self._signature.load(values, **offered)
        first = args[0] if args else kwargs.get(self._first_name)
        if isinstance(first, Failure):
            set_input(first, True)
        return args, kwargs

    def _by_name(self, value: Any, form: dict[str, Any]) -> dict[str, Any]:
        if form.get("named"):
            if not isinstance(value, dict):
                raise Fault("malformed", "the input must be an object of arguments")
            return value
        if "args" in form:
            return by_position(value, self._parameters)
        return arguments_of(value, self._parameters)

    async def _await(self, awaitable: Any) -> Any:
        return dump_result(self._result, await awaitable)

    def _generate(self, generator: Any) -> Any:
        try:
            while True:
                yield dump_result(self._yields, next(generator))
        except StopIteration as end:
            return dump_result(self._result, end.value)
        finally:
            generator.close()

    async def _generate_async(self, generator: Any) -> Any:
        try:
            async for value in generator:
                yield dump_result(self._yields, value)
        finally:
            await generator.aclose()


def dump_result(converter: Converter, value: Any) -> Any:
    """Return a result as JSON values; bytes that are the whole result stay bytes."""
    if type(value) not in PLAIN and is_route(value):
        return Route(dump_result(converter, value.result), value.plugs)
    if isinstance(value, Composition):
        return value
    try:
        if isinstance(value, _BINARY) and _is_raw(converter, value):
            return value
        return converter.dump(value)
    except Mismatch as error:
        raise Fault("result", str(error)) from None
    except RecursionError:
        raise Fault("result", "the result is nested too deeply, or contains itself") from None


def _is_raw(converter: Converter, value: Any) -> bool:
    """Return whether bytes need no JSON; without an annotation, a `bytearray` needs its mark."""
    return converter.name in _BYTES or (converter.name == "Any" and type(value) is not bytearray)


def context_of(call: dict[str, Any]) -> app.Context:
    """Return the context of a call for the task of an app."""
    known = MAKE["context"](call)
    names = ("call_id", "run_id", "socket", "network", "parent", "attempt")
    values = {name: value for name, value in vars(known).items() if name in names}
    return app.Context(
        **values,
        due_at=known.due_at,
        tags=CallTags(call),
        emit=MAKE["emit"](call),
        read_run_input=lambda task: with_digits(
            call, partial(_run_input, call, known.run_id, task)
        ),
    )


def _run_input(call: dict[str, Any], run_id: str, task: Any) -> Any:
    """Return the first argument of the first call of a run."""
    socket, is_named, text, hidden = call["wire"].request(call["id"], "run_input", run_id)
    if socket.partition(".")[2] != task.name:
        raise RuntimeError(f"this run began with {socket}, not with {task.name}()")

    signature = task.signature
    value = read_value(JSON, text.encode(), call, keeps_marks=True)
    parameters = [describe(*numbered) for numbered in enumerate(signature.parameters)]
    kinds = [
        (parameter["name"], parameter["kind"], parameter["has_default"]) for parameter in parameters
    ]
    if hidden:  # a stand-in has no content type
        is_named = split(value)[0].keys() <= {name for name, _, _ in kinds}
    given = value if is_named else arguments_of(value, kinds)

    first = signature.parameters[0]
    lacking = [name for name in hidden if given is not value or name == first.name]
    if lacking:
        raise RuntimeError(
            f"the input of this run has a secret in {', '.join(lacking)}, which is not on record; "
            "pass on what this task needs as an argument instead"
        )

    if first.name not in given:
        return first.default
    with unknown_fields.ignoring():  # as a webhook does; any other call has checked them
        return signature.converters[first.name].load(split(given)[0][first.name])

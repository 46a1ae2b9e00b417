"""Errors travel between processes, as pools and test runners send them."""

import copy
import inspect
import multiprocessing
import pickle
import typing
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from typing import Any

import pytest

from flowctl import errors
from flowctl.errors import FlowError, Problem

CLASSES = [
    var
    for var in vars(errors).values()
    if inspect.isclass(var) and issubclass(var, FlowError) and var.__module__ == errors.__name__
]
VALUES: dict[Any, Any] = {
    str: "ü of {}",
    int: 7,
    dict[str, str]: {"m1": "full"},
    tuple[str, ...]: ("m2", "m3"),
    tuple[Problem, ...]: (Problem("odd", line=3, column=4, path="a.b", remedy="even"),),
}
COPIES: dict[str, Callable[[Any], Any]] = {
    "copy": copy.copy,
    "deepcopy": copy.deepcopy,
    **{
        f"pickle {protocol}": lambda error, protocol=protocol: pickle.loads(
            pickle.dumps(error, protocol)
        )
        for protocol in range(pickle.HIGHEST_PROTOCOL + 1)
    },
}


def make_error(kind: type[FlowError]) -> FlowError:
    """An error with a value for each argument of its constructor."""
    arguments: dict[str, Any] = {}
    for name, hint in typing.get_type_hints(kind.__init__).items():
        if name != "return":
            value = VALUES[hint]
            arguments[name] = value.format(name) if hint is str else value
    error = kind(**arguments)
    error.add_note("and this")
    error.__cause__ = OSError(5, "no such disk")
    return error


def visible_parts(error: BaseException) -> object:
    """All that can be seen of an error."""
    cause = error.__cause__
    return type(error), str(error), error.args, vars(error), type(cause), str(cause)


@pytest.mark.parametrize("way", COPIES)
@pytest.mark.parametrize("kind", CLASSES, ids=lambda kind: kind.__name__)
@pytest.mark.slow
def test_pickled_error_keeps_all_its_fields(kind: type[FlowError], way: str) -> None:
    error = make_error(kind)
    assert vars(error).keys() >= {"message", "remedy", "__notes__"}
    assert visible_parts(COPIES[way](error)) == visible_parts(error)


class Local(Exception):
    """Takes another argument than it hands on."""

    def __init__(self, *, code: int) -> None:
        super().__init__(f"code {code}")


def test_a_cause_that_cannot_be_pickled_leaves_its_text() -> None:
    for cause in (Local(code=3), type("Hidden", (Exception,), {})("x")):
        error = errors.Refused("no")
        error.__cause__ = cause
        back = pickle.loads(pickle.dumps(error))
        assert str(back.__cause__) == f"{type(cause).__name__}: {cause}"


def hide(secret: str) -> None:
    try:
        raise ValueError(secret)
    except ValueError:
        raise errors.Misconfigured("an odd URL") from None


def test_suppressed_cause_is_not_pickled() -> None:
    with pytest.raises(errors.Misconfigured) as caught:
        hide("amqp://me:secret@mq/")
    assert b"secret" not in pickle.dumps(caught.value)


def fail(kind: type[FlowError]) -> None:
    raise make_error(kind)


@pytest.mark.slow
def test_errors_propagate_from_a_process_pool() -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        for kind in CLASSES:
            error = pool.submit(fail, kind).exception(timeout=90)
            assert (type(error), str(error)) == (kind, str(make_error(kind)))
            assert vars(error) == vars(make_error(kind))
            assert "no such disk" in str(error.__cause__ if error else "")

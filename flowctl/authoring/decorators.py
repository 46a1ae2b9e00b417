"""The decorators, which set an attribute and return the decorated object."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Unpack, overload

from flowctl.errors import InvalidInput
from flowctl.portable.tasks.options import (
    NetworkOptions,
    PlugOptions,
    ProcessorOptions,
    SocketOptions,
)

NETWORK = "__flowctl_network__"
PROCESSOR = "__flowctl_processor__"
SOCKET = "__flowctl_socket__"
PLUGS = "__flowctl_plugs__"


@dataclass(frozen=True, slots=True)
class Mark:
    """The arguments of a decorator. An empty name is derived from the code."""

    name: str = ""
    options: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Edge:
    """The arguments of `plug`."""

    target: object
    """`processor.socket`, or the function of a socket."""
    options: Mapping[str, Any]


@overload
def network[Class: type](target: Class) -> Class: ...
@overload
def network[Class: type](
    target: str = "", **options: Unpack[NetworkOptions]
) -> Callable[[Class], Class]: ...
def network(target: Any = "", **options: Any) -> Any:
    """Declare a class as a network of the processors in its attributes.

    Without arguments, or with a name and options: `@network("shop", strategy="efficient")`.

    Raises:
        InvalidInput: the decorated object is not a class.
    """
    return _mark(NETWORK, "network", target, options, is_class=True)


@overload
def processor[Class: type](target: Class) -> Class: ...
@overload
def processor[Class: type](
    target: str = "", **options: Unpack[ProcessorOptions]
) -> Callable[[Class], Class]: ...
def processor(target: Any = "", **options: Any) -> Any:
    """Declare a class as a processor; each executor creates one instance and calls its methods.

    Without arguments, or with a name and options: `@processor("prices", concurrency=2, retry=3)`.

    Raises:
        InvalidInput: the decorated object is not a class.
    """
    return _mark(PROCESSOR, "processor", target, options, is_class=True)


@overload
def socket[Function: Callable[..., Any]](target: Function) -> Function: ...
@overload
def socket[Function: Callable[..., Any]](
    target: str = "", **options: Unpack[SocketOptions]
) -> Callable[[Function], Function]: ...
def socket(target: Any = "", **options: Any) -> Any:
    """Declare a method as a socket of its processor.

    Without arguments, or with a name and options: `@socket("rows", cron="*/5 * * * *")`.

    Raises:
        InvalidInput: the decorated object is not a function.
    """
    return _mark(SOCKET, "socket", target, options, is_class=False)


def plug[Function: Callable[..., Any]](
    target: object, **options: Unpack[PlugOptions]
) -> Callable[[Function], Function]:
    """Forward the results of a socket (with `on="error"` its failures) to another socket.

    The target is `"processor.socket"`, or the function of a socket: `@plug(Store.save)`.

    Raises:
        InvalidInput: the decorated object is not a function.
    """

    def mark(function: Function) -> Function:
        _check("plug", function, is_class=False)
        # The lowest decorator is applied first; keep the order of the source code.
        edges = (Edge(target, options), *getattr(function, PLUGS, ()))
        setattr(function, PLUGS, edges)
        return function

    return mark


def _mark(key: str, word: str, target: Any, options: Mapping[str, Any], *, is_class: bool) -> Any:
    name = target if isinstance(target, str) else ""

    def mark(decorated: Any) -> Any:
        _check(word, decorated, is_class=is_class)
        setattr(decorated, key, Mark(name, options))
        return decorated

    return mark if isinstance(target, str) else mark(target)


def _check(word: str, decorated: object, *, is_class: bool) -> None:
    if isinstance(decorated, type) != is_class or not callable(decorated):
        what = "a class" if is_class else "a function of a class"
        raise InvalidInput(f"@{word} cannot decorate {decorated!r}: it is not {what}")

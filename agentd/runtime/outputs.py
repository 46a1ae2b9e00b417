"""Sends the outputs of a call: yielded values, filled plugs, routes and its result.

`call` has `credits` if the socket is a stream; 0 means that the generator never waits. `offered`
has the reserved parameters that the function takes (`tasks.OFFERED`): the function may store values
by plug in `plugs`, and choose plugs in `routes`. Routes of None mean all plugs.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any

from .temporary_files import temporary_files
from .values import LARGE, Fault, Outcome, encode, has_files, write_plain, write_value
from .wire import YIELD, Wire

PLAIN = frozenset({type(None), bool, int, float, str, list, dict, tuple})
"""Types of results that need no further inspection."""
_COMPOSITIONS = "flowctl.portable.tasks.compositions"
"""Not imported: most functions do not need it."""
PORTION = 512 << 10
"""Bytes of values that take one credit."""
_OVERHEAD = 2 << 10
"""Bytes that the worker needs for a value besides its body."""


class Credits:
    """Back-pressure of a stream: the worker returns a credit for each portion that has left.

    The generator waits in its thread or in its event loop; `grant` may come from any thread.
    """

    def __init__(self, wire: Wire, count: int) -> None:
        self._wire = wire
        self._granted = count
        self._spent = self._size = 0
        self._wake: Callable[[], object] = lambda: None

    @property
    def are_spent(self) -> bool:
        """Whether the generator must wait."""
        return self._spent >= self._granted

    def spend(self, size: int) -> bool:
        """Count a value of so many bytes; return whether it ends a portion."""
        self._size += size + _OVERHEAD
        if self._size < PORTION:
            return False
        self._spent = self._spent + 1
        self._size = 0
        return True

    def grant(self) -> None:
        """Add a credit."""
        self._granted += 1
        self._wake()

    def wait(self) -> None:
        """Wait for a credit."""
        granted = threading.Semaphore(0)
        self._wake = granted.release
        while self.are_spent:
            if self._wire.has_reader:
                granted.acquire()
            else:
                self._wire.read_credits()

    async def wait_async(self) -> None:
        """Wait for a credit while the other tasks of the event loop continue."""
        import asyncio

        loop = asyncio.get_running_loop()
        granted = asyncio.Event()
        wire = self._wire
        self._wake = lambda: loop.call_soon_threadsafe(granted.set)
        if not wire.has_reader:
            loop.add_reader(wire.fileno(), wire.read_credits)
        try:
            while self.are_spent:
                await granted.wait()
                granted.clear()
        finally:
            if not wire.has_reader:
                loop.remove_reader(wire.fileno())


class Emitter:
    """Sends the outputs of one call."""

    def __init__(
        self,
        wire: Wire,
        call: dict[str, Any],
        offered: dict[str, Any],
        cap: int,
        *,
        is_typed: bool = False,
    ) -> None:
        self._wire = wire
        self._write = write_value if is_typed else write_plain
        """For what the function returns or yields; no converter sees the values in `plugs`."""
        self._id = call["id"]
        self._limit = cap
        self._known = call.get("plugs") or ()
        self._routes = call.get("routes") or ()
        self._targets = call.get("targets") or ()
        self._offered = offered
        self._call = call
        self._is_stream = "credits" in call
        self._credits = Credits(wire, call["credits"]) if call.get("credits") else None
        self._taken: frozenset[str] | None = None
        """The routes of the values that a stream has sent, if `_has_routed`; None for all plugs."""
        self._has_routed = False

    def exhaust(self, generator: Any) -> Any:
        """Send every value that a generator yields; return what it returns."""
        with self._receiving_credits(), closing(generator):
            while True:
                try:
                    value = next(generator)
                except StopIteration as end:
                    return end.value
                self._yield(value)
                if self._credits and self._credits.are_spent:
                    self._credits.wait()

    async def exhaust_async(self, generator: Any) -> None:
        """Send every value that an async generator yields."""
        try:
            with self._receiving_credits():
                async for value in generator:
                    self._yield(value)
                    if self._credits and self._credits.are_spent:
                        await self._credits.wait_async()
        finally:
            await generator.aclose()  # else its `finally` would run in a later call

    @contextmanager
    def _receiving_credits(self) -> Iterator[None]:
        if self._credits:
            self._wire.streams[self._id] = self._credits.grant
        try:
            yield
        finally:
            if self._credits and self._wire.streams.get(self._id) == self._credits.grant:
                del self._wire.streams[self._id]  # unless a retry has replaced it

    def finish(self, result: Any, generator: bool) -> Outcome:
        """Send what the function stored in `plugs` and `output`; return the outcome."""
        if self._is_stream and not generator:
            message = f"expected a generator, got {type(result).__name__}"
            raise Fault(
                "result", f"{message}; use `yield`, or remove `stream: true` from the socket"
            )

        routes = self._empty() if self._offered else None
        if type(result) not in PLAIN and type(result).__module__ == _COMPOSITIONS:
            return self._compose(result, generator)

        if type(result) not in PLAIN and is_route(result):
            routes = _plugs_of(result)
            result = result.result
        for name in routes or ():
            self._check(name)
        if self._has_routed:
            self._keep_routes(routes)

        content_type, body = self._write(result, self._limit, self._call)
        return Outcome(content_type, body, generator, routes)

    def _compose(self, composition: Any, generator: bool) -> Outcome:
        """Return the outcome of a function that returns a composition."""
        from flowctl.portable.tasks import sending

        if generator or self._offered.keys() & {"plugs", "routes"}:
            raise Fault(
                "result", "a function that yields or chooses plugs cannot return a composition"
            )
        sends: Any = sending.dispatcher()
        outcome: Outcome = sends.compose(composition, self._call)
        return outcome

    def _empty(self) -> list[str] | None:
        self._empty_plugs()
        if "output" in self._offered:
            self._offered["output"].show()
        return self._chosen()

    def _chosen(self) -> list[str] | None:
        if "routes" not in self._offered:
            return None
        return [name for name, on in self._offered["routes"].items() if on]

    def _keep_routes(self, routes: list[str] | None) -> None:
        """Refuse other routes than a stream began with: they apply to all values of a generator."""
        chosen = None if routes is None else frozenset(routes)
        if not self._has_routed:
            for name in routes or ():
                self._check(name)
            self._taken = chosen
            self._has_routed = True
        elif chosen != self._taken:
            raise Fault(
                "output",
                "the routes of a stream changed after its first value; set `routes` before"
                " the first `yield`, or yield `Route(value, plugs=[NAME])`",
            )

    def _yield(self, value: Any) -> None:
        self._empty_plugs()
        if type(value) not in PLAIN and is_route(value):
            plugs = _plugs_of(value)
            # The result of a step lists each value once, unless it names no plug.
            for name in plugs[:1] if self._call.get("is_step") else plugs:
                self._send(value.result, name, self._write)
        else:
            self._send(value, None, self._write)

    def _empty_plugs(self) -> None:
        plugs = self._offered.get("plugs")
        while plugs:
            name = next(iter(plugs))
            self._send(plugs.pop(name), name, write_plain)

    def _send(self, value: Any, plug: str | None, write: Callable[..., tuple[str, bytes]]) -> None:
        routes = None
        if plug is not None:
            self._check(plug)
        elif self._is_stream:
            self._keep_routes(routes := self._chosen())
        content_type, body = write(value, self._limit, self._call)
        head = {"id": self._id, "plug": plug, "content_type": content_type}
        if routes is not None:
            head["routes"] = routes
        if self._credits and self._credits.spend(len(body) + LARGE * has_files(body)):
            head["credit"] = 1
        if self._is_stream:
            temporary_files.keep_named(body)
        self._wire.send(YIELD, encode(head), body)

    def _check(self, name: str) -> None:
        """Refuse a name that is not a route, a plug, the target of a plug, or its processor."""
        if name in self._routes or name in self._known:
            return
        if any(f"{target}.".startswith(f"{name}.") for target in self._targets):
            return
        # With a plug into another network, the targets are complete.
        is_derived = not any("/" in target for target in self._targets)
        if is_derived and any(f"-{name}." in f"{plug}." for plug in self._known):
            return
        noun, names = ("route", self._routes) if self._routes else ("plug", self._known)
        known = ", ".join(names) or "none"
        raise Fault("output", f'there is no {noun} "{name}"; the {noun}s of this socket: {known}')


def _plugs_of(route: Any) -> list[str]:
    """Return the names of the plugs that a `Route` has chosen.

    A task or approval represents its socket.
    """
    return [getattr(plug, "socket", plug) for plug in route.plugs]


def is_route(value: Any) -> bool:
    """Return whether a value is a `Route`, of flowctl or of its replacement."""
    return hasattr(value, "plugs") and hasattr(value, "result")

"""Sends the outputs of a call: yielded values, filled plugs, routes and its result."""

from __future__ import annotations

from typing import Any

from .values import Fault, Outcome, encode, write_value
from .wire import YIELD, Wire

PLAIN = frozenset({type(None), bool, int, float, str, list, dict, tuple})
"""Types of results that need no further inspection."""


class Emitter:
    """Sends the outputs of one call."""

    def __init__(self, wire: Wire, call: dict[str, Any], offered: dict[str, Any], cap: int) -> None:
        self._wire, self._id, self._limit = wire, call["id"], cap
        self._known, self._routes = call.get("plugs") or (), call.get("routes") or ()
        self._targets = call.get("targets") or ()
        self._offered = offered

    def exhaust(self, generator: Any) -> Any:
        """Send every value that a generator yields; return what it returns."""
        while True:
            try:
                value = next(generator)
            except StopIteration as end:
                return end.value
            self._yield(value)

    async def exhaust_async(self, generator: Any) -> None:
        """Send every value that an async generator yields."""
        try:
            async for value in generator:
                self._yield(value)
        finally:
            await generator.aclose()  # else its `finally` would run in a later call

    def finish(self, result: Any, generator: bool) -> Outcome:
        """Send what the function stored in `plugs` and `output`; return the outcome."""
        routes = self._empty() if self._offered else None
        if type(result) not in PLAIN and is_route(result):
            result, routes = result.result, list(result.plugs)
        for name in routes or ():
            self._check(name)
        content_type, body = write_value(result, self._limit)
        return Outcome(content_type, body, generator, routes)

    def _empty(self) -> list[str] | None:
        self._empty_plugs()
        if "output" in self._offered:
            self._offered["output"].show()
        if "routes" not in self._offered:
            return None
        return [name for name, on in self._offered["routes"].items() if on]

    def _yield(self, value: Any) -> None:
        self._empty_plugs()
        if type(value) not in PLAIN and is_route(value):
            for name in value.plugs:
                self._send(value.result, name)
        else:
            self._send(value, None)

    def _empty_plugs(self) -> None:
        plugs = self._offered.get("plugs")
        while plugs:
            name = next(iter(plugs))
            self._send(plugs.pop(name), name)

    def _send(self, value: Any, plug: str | None) -> None:
        if plug is not None:
            self._check(plug)
        content_type, body = write_value(value, self._limit)
        head = {"id": self._id, "plug": plug, "content_type": content_type}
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
        word, names = ("route", self._routes) if self._routes else ("plug", self._known)
        known = ", ".join(names) or "none"
        raise Fault("output", f'there is no {word} "{name}"; the {word}s of this socket: {known}')


def is_route(value: Any) -> bool:
    """Return whether a value is a `Route`, of flowctl or of its replacement."""
    return hasattr(value, "plugs") and hasattr(value, "result")

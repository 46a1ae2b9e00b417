"""Writes compositions in Python, as users do. Generated functions and programs evaluate the text that a report prints."""

from collections.abc import Iterable
from typing import Any

from flowctl import App, parallel
from tests.simulation import values
from tests.simulation.graph import GUARDS, OPTIONS, Part

APPROVALS = "approvals"
"""The processor in which an app has them."""
DEADLINE = 2 * 3600
"""Seconds; only a step that never ends takes so long."""
DELAY = 30
_OPTIONS = {
    "deadline": f".options(deadline={DEADLINE})",
    "delay": f".options(delay={DELAY})",
    "priority": '.options(priority="high")',
}
_ON_FAILURE = {"stop": "", "omit": ', on_failure="omit"', "catch": ', on_failure="keep"'}


def expression(part: Part) -> str:
    """Return a composition whose arguments are made of `value`."""
    if part.form == "call":
        return f"{part.task}.s(value)"
    if part.form == "parallel":
        return _parallel(part, map(expression, part.parts))
    if part.form in (*GUARDS, *OPTIONS):
        return expression(part.parts[0]) + _around(part)
    if part.form == "map":
        option = _ON_FAILURE[part.on_failure]
        return f"{_without_arguments(part.parts[0])}.map(items(value, {part.size}){option})"
    text = expression(part.parts[0])
    for later in part.parts[1:]:
        if later.input == "extra":
            text = f"{text}.then({later.task}, extra=True)"
        elif later.input == "own":
            text = f"({text} | {expression(later)})"
        else:
            text = f"({text} | {_without_arguments(later)})"
    return text


def _without_arguments(part: Part) -> str:
    if part.form == "call":
        return part.task
    inner = list(map(_without_arguments, part.parts))
    if part.form in (*GUARDS, *OPTIONS):
        return inner[0] + _around(part)
    return f"({' | '.join(inner)})" if part.form == "chain" else _parallel(part, inner)


def _parallel(part: Part, branches: Iterable[str]) -> str:
    option = ', errors="keep"' if part.on_failure == "catch" else ""
    return f"parallel({', '.join(branches)}{option})"


def _around(part: Part) -> str:
    """Return the method that makes a guard or sets an option. A handler gets `value` as its further argument."""
    return _OPTIONS.get(part.form) or f".{part.form}({part.task}, extra=value)"


class Steps:
    """The tasks and approvals that a node calls. They are declared only for the names of their sockets."""

    def __init__(self, network: str, sockets: dict[str, str]) -> None:
        app = App(network)
        self._declared: dict[str, Any] = {}
        for node, socket in sockets.items():
            processor, name = socket.split(".")
            if processor == APPROVALS:
                self._declared[node] = app.approval(name, Any)
            else:
                self._declared[node] = app.task(processor=processor, name=name)(_signature)

    def compose(self, part: Part, value: Any) -> Any:
        """Return the `Composition`."""
        names = {"parallel": parallel, "items": values.items, "value": value}
        return eval(expression(part), names | self._declared)


def _signature(x, extra=None):
    """Take the arguments of any step."""

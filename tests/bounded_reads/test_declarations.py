"""Each command, tab, route and method is declared in `lists.py`, so that no new list goes untested.

They are derived from the command tree, the cockpit's registry, the routes and the public classes.
"""

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from typing import Any

import pytest

from flowctl import App, client
from flowctl.api.access import Limits
from flowctl.api.application import application
from flowctl.cli.app import COMMANDS
from flowctl.client.session import ClientSession
from flowctl.output.render.basics.kinds import KINDS
from flowctl.portable.tasks.app import Task
from flowctl.portable.tasks.approvals import Approval
from flowctl.portable.tasks.schedules import Schedules
from flowctl.services.calls.known_access import KnownAccess
from flowctl.tui.views.all_views import VIEW_TABS
from tests.bounded_reads import lists
from tests.support import screen as screens
from tests.support.advice import command_named


def _leaves(name: str, command: Any) -> Iterator[str]:
    if name in ("ls", "show"):
        yield from (f"{name} {kind}" for kind in KINDS)
    elif not hasattr(command, "commands"):
        yield name
    for word, inner in getattr(command, "commands", {}).items():
        yield from _leaves(f"{name} {word}", inner)


def _commands() -> set[str]:
    return {leaf for name in COMMANDS for leaf in _leaves(name, command_named(name))}


def _routes() -> set[str]:
    routes = application(ClientSession(screens.load({})), Limits(), KnownAccess())[0].routes
    return {route.path for route in routes if "GET" in route.methods}


def _methods() -> set[str]:
    """Return the public methods that return a list."""
    public = [getattr(client, name) for name in client.__all__]
    return {
        f"{kind.__name__}.{name}"
        for kind in (*filter(inspect.isclass, public), App, Task, Approval, Schedules)
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        if not name.startswith("_")
        and "list[" in get_annotations(method, format=Format.STRING).get("return", "")
    }


@pytest.mark.parametrize(
    ("derive", "declared", "others"),
    [
        (_commands, lists.ALL_COMMANDS, lists.OTHER_COMMANDS),
        (lambda: {tab.name for tab in VIEW_TABS}, lists.TABS, lists.OTHER_TABS),
        (_routes, lists.ROUTES, lists.OTHER_ROUTES),
        (_methods, lists.METHODS, lists.OTHER_METHODS),
    ],
    ids=["commands", "tabs", "routes", "methods"],
)
def test_each_is_declared_once(
    derive: Any, declared: Iterable[str], others: dict[str, str]
) -> None:
    present = derive()
    patterns = [*declared, *(name.strip() for text in others.values() for name in text.split(","))]

    undeclared = [name for name in present if sum(fnmatchcase(name, p) for p in patterns) != 1]
    assert not undeclared, f"declare these once in lists.py: {sorted(undeclared)}"
    assert [p for p in patterns if not any(fnmatchcase(name, p) for name in present)] == []

"""User interfaces act through services: they pass `Control` on, and take neither store nor broker from it."""

import ast
import re
from annotationlib import Format, get_annotations
from pathlib import Path

import pytest

from flowctl.services.control import Control

PACKAGE = Path(__file__).parents[2] / "flowctl"
ROLES = ("commands", "views", "routes", "pages")
INTERFACES = (
    "cli",
    "tui",
    "api",
    "client",
    "output/presenters",
    *(f"features/*/{role}" for role in ROLES),
)
FORBIDDEN = {"broker"} | {
    name
    for name, kind in get_annotations(Control, format=Format.STRING).items()
    if re.search("Store|Broker", kind)
}
OTHER_BROKERS = ("settings.broker", "context.broker", "reading.broker")
"""Attributes of the same name that hold a URL or a flag."""


def direct_uses(source: str) -> list[str]:
    uses = [
        ast.unparse(node)
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Attribute) and node.attr in FORBIDDEN
    ]
    return [use for use in uses if not use.endswith(OTHER_BROKERS)]


@pytest.mark.parametrize("interface", INTERFACES)
def test_interface_uses_neither_store_nor_broker(interface: str) -> None:
    files = sorted(PACKAGE.glob(f"{interface}/**/*.py"))
    assert files
    assert [f"{file}: {use}" for file in files for use in direct_uses(file.read_text())] == []


def test_direct_uses_are_found_whatever_the_control_is_called() -> None:
    source = "own.store.revision(); session.control.broker; control.settings.broker"
    assert sorted(direct_uses(source)) == ["own.store", "session.control.broker"]

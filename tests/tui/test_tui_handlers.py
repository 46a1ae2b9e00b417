"""Textual finds the handler of a message by its name, which follows from the names of classes."""

import importlib
import pkgutil
from collections.abc import Iterator

from textual.message import Message
from textual.message_pump import MessagePump

from flowctl import features, tui

for package in (tui, features):
    for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        importlib.import_module(module.name)


def subclasses(base: type) -> Iterator[type]:
    for found in base.__subclasses__():
        yield found
        yield from subclasses(found)


def test_every_handler_has_a_message() -> None:
    known = {message.handler_name for message in subclasses(Message)}
    handlers = {
        f"{widget.__name__}.{name}": name
        for widget in subclasses(MessagePump)
        if widget.__module__.startswith("flowctl.")
        for name in vars(widget)
        if name.startswith("on_")
    }
    assert len(handlers) > 30
    assert [where for where, name in handlers.items() if name not in known] == []

"""The private parts of Textual and textual-serve that the cockpit uses: these tests fail if a release changes them.

What the cockpit does with them is tested in test_tui_wire.py, test_tui_keyboard.py, test_tui_exports.py,
test_tui_growth.py and test_tui_shared_web.py.
"""

import inspect
import sys
from collections.abc import Callable

import pytest
from textual._compositor import ChopsUpdate, Compositor
from textual._styles_cache import StylesCache
from textual._xterm_parser import XTermParser
from textual.app import App
from textual.drivers._writer_thread import WriterThread
from textual.drivers.linux_driver import LinuxDriver
from textual.screen import Screen
from textual_serve.app_service import AppService
from textual_serve.server import Server

Function = Callable[..., object]


@pytest.mark.parametrize(
    ("owner", "method", "parameters"),
    [
        (ChopsUpdate, "__init__", "chops spans chop_ends"),
        (ChopsUpdate, "render_segments", "console"),
        (Compositor, "__init__", ""),
        (Compositor, "render_partial_update", ""),
        (Compositor, "render_strips", "size"),
        (Screen, "_refresh_layout", "size scroll"),
        (Server, "_make_app", ""),
        (Server, "_process_messages", "websocket app_service"),
        (AppService, "_build_environment", "width height"),
        (AppService, "_open_app_process", "width height"),
    ],
)
def test_method_has_its_parameters(owner: type, method: str, parameters: str) -> None:
    found = inspect.signature(getattr(owner, method)).parameters
    assert list(found) == ["self", *parameters.split()]


@pytest.mark.parametrize(
    ("user", "use"),
    [
        (Screen.__init__, "self._compositor = Compositor()"),
        (Compositor.render_update, "self.render_partial_update()"),
        (LinuxDriver.start_application_mode, "WriterThread(self._file)"),
        (LinuxDriver.run_input_thread, "self.exit_event.is_set()"),
        (WriterThread.stop, "self._queue.put(None)"),
        (WriterThread.run, "self._file.write"),
        (App.get_line_filters, "self._filters"),
        (App._display, ".render_segments("),
        (XTermParser.parse, "self._sequence_to_key_events"),
        (sys.modules[LinuxDriver.__module__], "= XTermParser("),
        (AppService.start, "self._open_app_process("),
        (AppService.run, "self._process"),
        (AppService.stdin.fget, "self._stdin"),
    ],
)
def test_library_uses_what_the_cockpit_replaces(user: Function, use: str) -> None:
    """Otherwise the replacement would have no effect, without any error."""
    assert use in inspect.getsource(user)


def test_parser_of_keys_has_its_parameters() -> None:
    found = list(inspect.signature(XTermParser._sequence_to_key_events).parameters)
    assert found in (["self", "sequence"], ["self", "sequence", "alt"])  # older releases lack `alt`


def test_cache_of_styles_can_be_cleared() -> None:
    StylesCache.get_inner_outer.cache_clear()
    assert StylesCache.get_inner_outer.cache_info().currsize == 0

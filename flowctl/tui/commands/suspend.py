"""Suspend the cockpit while another program uses the terminal."""

import signal
from collections.abc import Callable
from typing import Any

from textual.app import App


def lend[T](app: App[Any], act: Callable[[], T]) -> T:
    """Call a function while the cockpit is suspended; return its result or raise its exception.

    Textual restores its screen only if no exception passes through it, so it is raised afterwards.
    Ctrl-C is handled by the program and does not end the cockpit.

    Raises:
        SuspendNotSupported: there is no terminal.
    """
    returned: list[T] = []
    failed: list[Exception] = []
    with app.suspend():
        # A handler, not SIG_IGN, which the program would inherit.
        before = signal.signal(signal.SIGINT, lambda _number, _frame: None)
        try:
            returned.append(act())
        except Exception as error:  # noqa: BLE001 - raised again as soon as the terminal is back
            failed.append(error)
        finally:
            signal.signal(signal.SIGINT, before)
    if failed:
        raise failed[0]
    return returned[0]

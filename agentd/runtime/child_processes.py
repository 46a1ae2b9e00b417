"""Prepares each process that `multiprocessing` starts for a task without a fork.

With `forkserver`, the default since Python 3.14, such a process has nothing of its parent: not its
present variables, its dispatcher, its logging or its Django. So the preparation travels in the
settings that `multiprocessing` pickles for every process, and is unpickled before the function.
Executors and local runs both use it.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .import_hooks import after_import

_KEY = "flowctl"
_PROGRAM = os.path.join(os.path.dirname(os.path.abspath(__file__)), "executor.py")
_RUN = "__import__('runpy').run_path(program, {'parent': parent}, '__process__')['preparation']"
"""It names no module of flowctl: a process of joblib, for example, cannot import one yet."""


class _Preparation:
    """Runs `prepare` in the process that unpickles it."""

    def __reduce__(self) -> tuple[Any, ...]:
        from flowctl.portable.django import loading as django  # not importable earlier

        parent = {"variables": dict(os.environ), "has_django": django.is_set_up()}
        return eval, (_RUN, {"program": _PROGRAM, "parent": parent})


def prepare_processes() -> None:
    """Prepare all processes from now on, without importing `multiprocessing` ahead."""
    after_import("multiprocessing.process", _add_preparation)


@contextmanager
def preparing_processes() -> Iterator[None]:
    """Prepare the processes that are made in a `with` block; the others are those of a test."""
    from multiprocessing import process

    settings = _add_preparation(process)
    try:
        yield
    finally:
        settings.pop(_KEY, None)


def _add_preparation(module: Any) -> Any:
    settings = module.current_process()._config  # noqa: SLF001 - there is no public hook
    settings[_KEY] = _Preparation()
    return settings


def prepare(variables: dict[str, str], *, has_django: bool) -> object:
    """In the new process: continue as its parent would; return the preparation of its children."""
    from flowctl.portable.django import loading as django
    from flowctl.portable.tasks import sending

    from .log_records import show_log_records

    # The server passes on the variables of its own start. Others, such as joblib, choose theirs.
    if "multiprocessing.forkserver" in sys.modules:
        os.environ.clear()
        os.environ.update(variables)

    # A pool kills its processes, and with them what they have not written yet.
    if sys.__stdout__:
        sys.__stdout__.reconfigure(line_buffering=True)
    show_log_records()
    sending.install(sending.Refusing())
    if has_django:
        django.set_up()
    return _Preparation()


def forget_inherited_server() -> None:
    """In a forked executor: let it start its own `forkserver`; only a parent can wait for one."""
    server = getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None)
    if server is not None and server._forkserver_pid is not None:  # noqa: SLF001
        os.close(server._forkserver_alive_fd)  # noqa: SLF001
        server._forkserver_pid = server._forkserver_alive_fd = None  # noqa: SLF001

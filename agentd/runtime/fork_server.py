"""Decides after the import whether this process runs calls, or becomes a fork server.

`fork` in SETUP selects the case:

    (empty)           It runs calls.
    FORK_MEASURE      It runs calls, and READY reports what forks would save.
    FORK_ALWAYS       It becomes a fork server, unless the import has left an obstacle.
    FORK_IF_EXPECTED  The same if the application expects forks; otherwise it runs calls.

The steps are in other files: `import_watch.py` finds what the import has cost and left,
`fork_loop.py` answers the worker, and `forking.py` makes one executor. `shared_import.py` forks an
executor for another worker.
"""

from __future__ import annotations

from typing import Any

from .console import Console
from .fork_loop import ForkLoop, ServerHooks
from .forking import Forker
from .import_watch import ImportWatch
from .shared_import import ImportOffer
from .wire import FORK_ALWAYS, FORK_IF_EXPECTED, FORK_MEASURE, Wire

__all__ = ["ServerHooks", "fork_server"]

_NO_HOOKS = ServerHooks()


class ForkServer:
    """There is one for the process; without `prepare`, as in local runs, it does nothing."""

    def __init__(self) -> None:
        self.report: dict[str, Any] = {}
        """Entries for the head of READY."""
        self.wire: Wire | None = None
        """The connection to the worker; a forked executor finds its own in the same object."""
        self._mode = ""
        self._forker: Forker | None = None
        self._offer = ImportOffer({})

    @property
    def is_forked(self) -> bool:
        """Whether this process is a forked executor."""
        return self._forker is not None and self._forker.is_forked

    def prepare(self, setup: dict[str, Any], wire: Wire, console: Console) -> None:
        """Before the import: note the state of the process."""
        self.wire = wire
        self._mode = setup.get("fork", "")
        if self._mode in (FORK_ALWAYS, FORK_IF_EXPECTED):
            self._offer = ImportOffer(setup)
            self._forker = Forker(wire, console)
        if self._mode:
            self._import = ImportWatch()

    def serve(self, *, expects_forks: bool = False, hooks: ServerHooks = _NO_HOOKS) -> None:
        """After the import: become a fork server if that is desired and safe.

        Then this returns only in the forked executors, and the hooks run in the server. Code that
        `expects_forks` is forked in spite of Python's threads, connections and files, but not of
        fatal obstacles. Only the first call counts.
        """
        mode, self._mode = self._mode, ""
        if mode == FORK_MEASURE:
            self.report = self._import.avoidable_cost()
        elif mode == FORK_ALWAYS or (mode == FORK_IF_EXPECTED and expects_forks):
            self._serve_if_safe(expects_forks, hooks)
        elif mode == FORK_IF_EXPECTED:
            self._end_import()

    def _serve_if_safe(self, expects_forks: bool, hooks: ServerHooks) -> None:
        assert self._forker is not None
        tolerated = self._import.obstacles() if expects_forks else []
        is_safe = self._start_server(expects_forks, hooks)
        self._end_import()
        if is_safe and not self.is_forked:
            ForkLoop(self._forker, self._import, hooks).run(tolerated)

    def _end_import(self) -> None:
        """Fork an executor for another worker that waits for this import; return in both."""
        assert self._forker is not None
        self._forker.end_import()
        self._offer.answer(self._forker, self._import)

    def _start_server(self, expects_forks: bool, hooks: ServerHooks) -> bool:
        """Run `on_start` if forks are safe; return whether they still are, or else report why."""
        obstacles = self._import.fatal_obstacles() if expects_forks else self._import.obstacles()
        if not obstacles:
            hooks.on_start()
            obstacles = self._import.fatal_obstacles()  # the hook may have loaded a model
        if obstacles:
            self.report = {"fork_obstacles": obstacles}
        return not obstacles

    def end_offer(self) -> None:
        """After a failed import: let no other worker wait for it."""
        self._offer.close()


fork_server = ForkServer()

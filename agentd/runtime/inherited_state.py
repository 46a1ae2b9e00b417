"""The objects of a fork server that each forked executor must renew or leave alone."""

from __future__ import annotations

import atexit
import gc
import sys
import weakref
from typing import Any

from .child_processes import forget_inherited_server
from .log_files import open_again
from .orderly_exit import BUFFERED, flush_files_at_exit, frozen_files
from .process import open_descriptors
from .random_generators import SeedWatch, generator_kinds, renew_seeds


class InheritedState:
    """Made once, before the first fork."""

    def __init__(self, seeds: SeedWatch) -> None:
        kinds = (*BUFFERED, *generator_kinds())
        # `isinstance` would run the code of proxies.
        objects = [value for value in gc.get_objects() if issubclass(type(value), kinds)]
        frozen_files.update(value for value in objects if type(value) in BUFFERED)
        generators = [value for value in objects if not isinstance(value, BUFFERED)]
        self._unseeded = [value for value in generators if not seeds.has_set_seed(value)]
        self.has_set_seeds = len(self._unseeded) < len(generators)
        # A collection writes to all objects that it examines, which would copy their pages.
        gc.freeze()

    def renew(self) -> None:
        """In a new executor: renew seeds and log files, and leave the exit to the fork server."""
        open_again(open_descriptors())
        renew_seeds(self._unseeded)
        # As in `multiprocessing`: a handler from the import may remove what other executors use.
        atexit._clear()  # noqa: SLF001
        finalizers: Any = weakref.finalize
        for finalizer in list(finalizers._registry):  # noqa: SLF001
            finalizer.atexit = False
        finalizers._registered_with_atexit = False  # noqa: SLF001
        flush_files_at_exit()
        if logging := sys.modules.get("logging"):
            atexit.register(logging.shutdown)
        forget_inherited_server()
        if processes := sys.modules.get("multiprocessing.util"):
            processes._finalizer_registry.clear()  # noqa: SLF001
            atexit.register(processes._exit_function)  # noqa: SLF001
            processes._run_after_forkers()  # noqa: SLF001 - Celery and kombu drop their pools

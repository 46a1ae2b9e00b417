"""The call that started a thread, a pool's job or an asyncio task.

If one call runs at a time, any thread may send for the running call. Without its origin, what an
earlier call has left behind would send as part of another run, and depend on the success of another
call. In a shared executor, an interrupted call waits for its threads and jobs.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from functools import wraps
from typing import Any, NamedTuple

from .import_hooks import after_import

_ATTRIBUTE = "_flowctl_origin"


class Origin:
    """One attempt of a call."""

    has_ended = False

    def __init__(self, call_id: str) -> None:
        self.call_id = call_id

    def add_thread(self, thread: threading.Thread) -> None:
        """Note a thread that the call starts."""

    def add_job(self, job: Future[Any]) -> None:
        """Note a job that the call has given to a pool."""

    def add_pool_result(self, result: Any) -> None:
        """Note a job that the call has given to a pool of `multiprocessing`."""


class _Work(NamedTuple):
    """What a thread does at present."""

    origin: Origin | None
    """None if it began outside of all calls, as in `on_start`."""
    may_serve: bool
    """Whether it may work for later calls, like a consumer that the first call has started."""


of_context: ContextVar[Origin | None] = ContextVar("flowctl_origin", default=None)
"""Set while a call runs; asyncio tasks keep it."""
_is_in_pool: ContextVar[bool] = ContextVar("flowctl_is_in_pool", default=False)
"""Set while a pool starts or accepts a job: its threads and processes serve all calls."""


def _present_work() -> _Work:
    origin = of_context.get()
    if origin is None or origin.has_ended:
        work: _Work | None = getattr(threading.current_thread(), _ATTRIBUTE, None)
        if work is not None:
            return work
    return _Work(origin, may_serve=True)


def present_owner() -> Origin | None:
    """Return the running call that owns what the present code starts."""
    origin = _present_work().origin
    return None if origin is None or origin.has_ended or _is_in_pool.get() else origin


def _new_work(*, is_daemon: bool) -> _Work:
    """Return the work that the present code starts; what a leftover starts is treated like it."""
    work = _present_work()
    if work.origin is not None and work.origin.has_ended:
        return work
    return _Work(work.origin, may_serve=is_daemon)


def follow_threads() -> None:
    """Note the origin of all threads and jobs from now on; Python records neither."""
    start = threading.Thread.start
    submit = _noting_jobs(ThreadPoolExecutor.submit)

    @wraps(start)
    def start_with_origin(thread: threading.Thread) -> None:
        setattr(thread, _ATTRIBUTE, _new_work(is_daemon=thread.daemon))
        if owner := present_owner():
            owner.add_thread(thread)
        start(thread)

    def submit_with_origin(
        pool: ThreadPoolExecutor, function: Callable[..., Any], /, *args: Any, **kwargs: Any
    ) -> Any:
        if type(pool).__module__ == "concurrent.futures.interpreter":  # it pickles its jobs
            return submit(pool, function, *args, **kwargs)
        work = _new_work(is_daemon=False)

        def job() -> Any:
            # It is not reset: the callbacks of the job run afterwards.
            setattr(threading.current_thread(), _ATTRIBUTE, work)
            return function(*args, **kwargs)

        return submit(pool, job)

    threading.Thread.start = start_with_origin  # type: ignore[method-assign,assignment]
    ThreadPoolExecutor.submit = submit_with_origin  # type: ignore[method-assign,assignment]


def follow_process_pools() -> None:
    """From now on, assign the jobs of process pools to calls, but no pool or manager itself."""

    def follow(module: Any) -> None:
        module.ProcessPoolExecutor.submit = _noting_jobs(module.ProcessPoolExecutor.submit)

    def follow_pools(module: Any) -> None:
        module.Pool.__init__ = _for_all_calls(module.Pool.__init__)
        # This thread replaces the processes that have ended.
        replace_ended = _for_all_calls(module.Pool._handle_workers)  # noqa: SLF001
        module.Pool._handle_workers = staticmethod(replace_ended)  # noqa: SLF001
        for kind in (module.ApplyResult, module.IMapIterator):
            kind.__init__ = _noting_result(kind.__init__)

    def follow_managers(module: Any) -> None:
        module.BaseManager.start = _for_all_calls(module.BaseManager.start)

    after_import("concurrent.futures.process", follow)
    after_import("multiprocessing.pool", follow_pools)
    after_import("multiprocessing.managers", follow_managers)


def _for_all_calls(function: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(function)
    def run_without_owner(*args: Any, **kwargs: Any) -> Any:
        token = _is_in_pool.set(True)
        try:
            return function(*args, **kwargs)
        finally:
            _is_in_pool.reset(token)

    return run_without_owner


def _noting_result(initialize: Callable[..., None]) -> Callable[..., None]:
    @wraps(initialize)
    def initialize_and_note(result: Any, *args: Any, **kwargs: Any) -> None:
        initialize(result, *args, **kwargs)
        if owner := present_owner():
            owner.add_pool_result(result)

    return initialize_and_note


def _noting_jobs(submit: Callable[..., Any]) -> Callable[..., Any]:
    submit = _for_all_calls(submit)

    @wraps(submit)
    def submit_and_note(*args: Any, **kwargs: Any) -> Any:
        owner = present_owner()
        job = submit(*args, **kwargs)
        if owner:
            owner.add_job(job)
        return job

    return submit_and_note


def is_left_behind() -> bool:
    """Return whether the present code has outlived the call that started it."""
    origin = _present_work().origin
    return origin is not None and origin.has_ended


def may_act_for_running_call() -> bool:
    """Return False in a thread or job that has outlived its call, unless it may serve others."""
    return not is_left_behind() or _present_work().may_serve

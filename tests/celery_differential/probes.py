"""Observes the effect of each change of a profile, as a sender, and writes `observations.json`.

A *probe* returns what its changes decide. In the profile `UNCHANGED`, all probes run.
"""

import json
import re
import threading
import time
import traceback
import uuid
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache
from typing import Any

import effects as tasks
from celery import chord
from celery.app.defaults import DEFAULTS
from changes import PROFILES, UNCHANGED
from effects import FOLDER, LOG, NAME, PROFILE, SPARE_QUEUE, app
from kombu import Producer
from kombu.exceptions import LimitExceeded, OperationalError

TIMEOUT = 120
SHORT = 2
"""Seconds to wait for something that is not meant to happen."""
IF_CHANGED = SHORT if NAME == UNCHANGED else TIMEOUT
UNDECLARED_QUEUE = f"undeclared-{NAME}"
NEVER = "never"


def noted(name: str, seconds: float = TIMEOUT) -> Any:
    """Wait for a note; after less than `TIMEOUT`, return None."""
    path = FOLDER / f"{name}.note"
    deadline = time.monotonic() + seconds
    while not path.exists():
        if time.monotonic() > deadline:
            assert seconds < TIMEOUT, f"no note {name}"
            return None
        time.sleep(0.05)
    return json.loads(path.read_text())


def end_of(task: Any, *args: Any, seconds: float = TIMEOUT, **options: Any) -> dict[str, Any]:
    return noted(task.apply_async(args, **options).id, seconds) or {"state": NEVER}


def outcome(result: Any) -> list[str]:
    value = result.get(TIMEOUT, propagate=False, interval=0.1)
    return [result.state, repr(value)]


def stored(task: Any) -> list[str]:
    """Return the state and the result, also if none is stored."""
    result = task.delay()
    noted(result.id)
    # The profile runs one task at a time, and stores the results in that order.
    tasks.store_result.delay().get(TIMEOUT, interval=0.1)
    result = app.AsyncResult(result.id)
    return [result.state, repr(result.result)]


def error_of(act: Callable[[], Any]) -> str:
    try:
        act()
    except Exception as error:  # noqa: BLE001 - its class is the observation
        return type(error).__name__
    return ""


@cache
def plain() -> dict[str, Any]:
    return end_of(tasks.echo, [[["deep"]]], countdown=0.01)


@cache
def speech() -> str:
    end_of(tasks.speak, "Hello")
    return LOG.read_text()


def line_of(verb: str) -> str:
    line = re.search(f".*Hello {verb}", speech())
    return re.sub(r"\d", "0", line[0]) if line else ""


def log_of(task: Any, pattern: str) -> list[str]:
    result = task.delay()
    noted(result.id)
    return re.findall(rf"{result.id}\] {pattern}", LOG.read_text())


def periods(task: Any, count: int, *args: Any) -> list[list[float]]:
    results = [task.delay(*args) for _ in range(count)]
    return sorted(noted(result.id)["period"] for result in results)


def is_paced(task: Any) -> bool:
    first, *_, last = periods(task, 6)
    return last[0] - first[0] > 3.5


def runs_two_at_once() -> bool:
    first, second = periods(tasks.sleep, 2, 2)
    return second[0] < first[1]


def replaces_processes() -> bool:
    return len({end_of(tasks.echo, queue=SPARE_QUEUE)["pid"] for _ in range(3)}) == 3


def priority_of_child() -> int:
    return noted(end_of(tasks.spawn, priority=3)["value"])["priority"]


def children() -> int:
    outcome(result := tasks.spawn.delay())
    return len(result.children)


def name_of_result() -> str:
    outcome(result := tasks.echo.delay())
    return result.name


def is_cached() -> bool:
    outcome(result := tasks.echo.delay())
    app.backend.get_task_meta(result.id)
    return result.id in app.backend._cache


def has_remote_frame() -> bool:
    with suppress(ValueError), ExitStack() as stack:
        frames: list[str] = []
        stack.push(lambda _, __, tb: frames.extend(f.name for f in traceback.extract_tb(tb)))
        outcome(result := tasks.fail.delay())
        result.maybe_throw()
    return "fail" in frames


def errbacks_of_header() -> int:
    part = tasks.echo.s().set(task_id=str(uuid.uuid4()))
    canvas = chord([part], tasks.echo.s())
    canvas.link_error(tasks.echo.si())
    outcome(canvas.delay())
    return noted(part.id)["errbacks"]


def timeout_of_join() -> int:
    """As with Redis, only a header that is saved as a group is joined."""
    canvas = chord([tasks.echo.s(), tasks.echo.s()], tasks.echo.s())
    canvas.freeze().parent.save()
    noted(canvas.delay().id)
    return round(noted("join_timeout"))


def attempts_to_publish() -> int:
    attempts = []

    class Failing(Producer):
        def _publish(self, *_: Any, **__: Any) -> None:
            attempts.append(1)
            raise self.connection.recoverable_connection_errors[0]("the connection is lost")

    with app.connection_for_write() as connection:
        assert error_of(lambda: tasks.echo.apply_async(producer=Failing(connection)))
    return len(attempts)


def take_connections(stack: ExitStack) -> int:
    count = 0
    with suppress(LimitExceeded):
        while True:
            stack.enter_context(app.pool.acquire(block=False))
            count += 1
    return count


def size_of_pool() -> int:
    with ExitStack() as stack:
        return take_connections(stack)


def fails_with_empty_pool() -> bool:
    def connect() -> None:
        with app.connection_or_acquire():
            pass

    errors = []
    sender = threading.Thread(target=lambda: errors.append(error_of(connect)), daemon=True)
    with ExitStack() as stack:
        take_connections(stack)
        sender.start()
        sender.join(IF_CHANGED)
    sender.join(TIMEOUT)
    return errors == [OperationalError.__name__]


def delivery(task: Any, **options: Any) -> list[Any]:
    end = end_of(task, seconds=IF_CHANGED, **options)
    return [end.get("exchange"), end.get("routing_key")]


PROBES: dict[str, Callable[[], Any]] = {
    "accept_content": lambda: end_of(tasks.echo, serializer="pickle")["state"],
    "broker_pool_acquire_timeout": fails_with_empty_pool,
    "broker_pool_limit": size_of_pool,
    "enable_utc timezone": lambda: plain()["eta"][-6:],
    "imports include --include": lambda: plain()["modules"],
    "result_accept_content result_serializer": lambda: outcome(tasks.echo.delay(1)),
    "result_cache_max": is_cached,
    "result_chord_join_timeout": timeout_of_join,
    "result_extended": name_of_result,
    "task_allow_error_cb_on_chord_header": errbacks_of_header,
    "task_annotations": lambda: plain()["colour"],
    "task_create_missing_queues": lambda: error_of(lambda: tasks.echo.apply_async(queue="missing")),
    "task_default_exchange task_default_exchange_type": lambda: plain()["exchange"],
    "task_default_queue": lambda: plain()["routing_key"],
    "task_default_routing_key": lambda: plain()["routing_key"].startswith("work."),
    "task_default_rate_limit": lambda: is_paced(tasks.paced),
    "task_eager_propagates": lambda: error_of(tasks.fail.apply),
    "task_ignore_result Task.ignore_result": lambda: stored(tasks.quiet),
    "task_inherit_parent_priority": priority_of_child,
    "task_publish_retry task_publish_retry_policy": attempts_to_publish,
    "task_queues": lambda: delivery(tasks.echo, queue="mail"),
    "task_remote_tracebacks": has_remote_frame,
    "task_repr_maxlevels": lambda: plain()["argsrepr"],
    "task_routes": lambda: delivery(tasks.routed),
    "task_serializer Task.serializer": lambda: end_of(tasks.type_of, (1,))["value"],
    "task_soft_time_limit --soft-time-limit": lambda: end_of(tasks.sleep, 5.5)["value"],
    "task_store_eager_result Task.store_eager_result": lambda: (
        app.AsyncResult(tasks.echo.apply().id).state
    ),
    "task_store_errors_even_if_ignored Task.store_errors_even_if_ignored": lambda: stored(
        tasks.fail_quietly
    ),
    "task_time_limit --time-limit": lambda: outcome(tasks.stubborn_sleep.delay())[0],
    "task_track_started Task.track_started": lambda: end_of(tasks.own_state)["value"],
    "worker_concurrency --concurrency --autoscale": runs_two_at_once,
    "worker_disable_rate_limits": lambda: is_paced(tasks.limited),
    "worker_hijack_root_logger": lambda: plain()["has_early_handler"],
    "worker_log_datefmt worker_log_format": lambda: line_of("logged"),
    "worker_redirect_stdouts worker_redirect_stdouts_level": lambda: line_of("printed"),
    "worker_task_log_datefmt worker_task_log_format": lambda: line_of("reported"),
    "--exclude-queues": lambda: end_of(
        tasks.echo, queue=SPARE_QUEUE, seconds=TIMEOUT if NAME == UNCHANGED else SHORT
    )["state"],
    "--hostname": lambda: plain()["worker"],
    "--loglevel": lambda: bool(line_of("debugged")),
    "--max-memory-per-child --max-tasks-per-child": replaces_processes,
    "--pool": lambda: end_of(
        tasks.echo, queue=SPARE_QUEUE if NAME == UNCHANGED else UNDECLARED_QUEUE
    )["is_main_thread"],
    "--queues": lambda: end_of(tasks.echo, queue=UNDECLARED_QUEUE, seconds=IF_CHANGED)["state"],
    "Task.Request": lambda: end_of(tasks.routed) and noted("accepted", IF_CHANGED),
    "Task.default_retry_delay": lambda: noted(f"{tasks.retry_later.delay().id}-retry")["value"],
    "Task.expires": lambda: end_of(tasks.perishable, countdown=0.5)["state"],
    "Task.max_retries": lambda: end_of(tasks.retry_always)["retries"],
    "Task.name": lambda: end_of(tasks.named)["task"],
    "Task.resultrepr_maxsize": lambda: log_of(tasks.verbose, r"succeeded in \S+ (.*)"),
    "Task.soft_time_limit": lambda: end_of(tasks.nap)["value"],
    "Task.throws": lambda: log_of(tasks.fail, r"raised (\w+)"),
    "Task.time_limit": lambda: outcome(tasks.stubborn_nap.delay())[0],
    "Task.trail": children,
    "Task.typing": lambda: error_of(lambda: tasks.named.delay("surplus")),
    "beat_schedule": lambda: noted("tick", IF_CHANGED),
    "beat_max_loop_interval beat_scheduler --beat --max-interval --scheduler": lambda: noted(
        "interval", IF_CHANGED
    ),
}
"""By the changes whose effect they show."""


def observe() -> dict[str, Any]:
    """Return the observation for each change; a setting that this release lacks has none."""
    profiles = PROFILES.values() if NAME == UNCHANGED else [PROFILE]
    changes = {name for profile in profiles for name in profile.names}
    known = {name for name in changes if name in DEFAULTS or name.startswith(("--", "Task."))}
    assert not (missing := changes - set(" ".join(PROBES).split())), f"no probe for {missing}"
    end_of(tasks.echo)  # the worker has started
    observations = {}
    for names, probe in PROBES.items():
        if selected := known.intersection(names.split()):
            observations |= dict.fromkeys(selected, probe())
    return observations


if __name__ == "__main__":
    (FOLDER / "observations.json").write_text(json.dumps(observe()))

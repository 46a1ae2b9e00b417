"""The processors and sockets of a Celery application, as values of a recipe."""

from __future__ import annotations

import re
import sys
from collections import defaultdict
from collections.abc import Iterable
from datetime import timedelta
from typing import Any

from flowctl.portable.celery.code_scan import CodeScan, scan_code
from flowctl.portable.celery.command_lines import application_of, default_name, lines_of
from flowctl.portable.celery.launcher_processes import refusing_other_workers
from flowctl.portable.celery.layout import Layout
from flowctl.portable.celery.loading import Loaded, load
from flowctl.portable.celery.messages import CELERY
from flowctl.portable.celery.names import OTHER_TASKS, name_of
from flowctl.portable.celery.other_brokers import overriding_url
from flowctl.portable.celery.support import Harmless
from flowctl.portable.django_settings import django_settings

_SECONDS = {"": 1, "s": 1, "m": 60, "h": 3600}
_DAY = 86400
_QUEUE_SETTING = re.compile(r".*CELERY.*_QUEUE(?:_NAME)?")
_BROADCAST = "bcast."
"""The start of the names that kombu invents for broadcast queues, different ones in each process.
"""


def describe(target: str) -> dict[str, Any]:
    """Load an application as a worker does, and return what `discovery` reports of it.

    Raises:
        LookupError: it has no tasks, or its senders would not reach flowctl, or it would lose work.
    """
    loaded = _load(target)
    app = loaded.app
    application = application_of(target)
    if problem := overriding_url(app):
        raise LookupError(problem)

    conf = app.conf
    warnings: list[str] = []
    tasks = [task for _, task in sorted(app.tasks.items()) if not _is_built_in(task)]
    if not tasks:
        raise LookupError(
            f"{application} has no tasks: name their modules in `include` or `imports`, "
            "or call autodiscover_tasks()"
        )

    routed = {task: _queue(app, task, warnings) for task in tasks}
    declared = [name for name in app.amqp.queues if not name.startswith(_BROADCAST)]
    code = scan_code(task.__module__ for task in tasks)
    queues = [conf.task_default_queue, *routed.values(), *declared, *django_queues(), *code.queues]

    lifetimes = {name: _lifetime(queue) for name, queue in app.amqp.queues.items()}
    layout = Layout(conf, loaded.commands, queues, lifetimes)
    warnings += _add_tasks(layout, routed)
    entries: list[dict[str, Any]] = []
    warnings = [*_schedules_and_differences(loaded, tasks, code, layout, entries), *warnings]
    warnings += layout.remarks([*routed.values(), *code.queues])

    return {
        **_network(app, target),
        "default": name_of(conf.task_default_queue),
        "workers": layout.of_workers,
        "lists_queues": any(command.queues for command in loaded.commands),
        "concurrency": 1 if conf.worker_pool == "solo" else int(conf.worker_concurrency or 0),
        "processors": layout.processors,
        "entries": entries,
        "unrepeated_tasks": [task.name for task in tasks if not task.acks_late],
        "chooses_queues": bool(code.queues or code.unknown_queues or _has_router(app)),
        "result_seconds": _result_seconds(app),
        "module_files": code.module_files,
        "warnings": [text for text in warnings if not isinstance(text, Harmless)],
        "notes": [text for text in warnings if isinstance(text, Harmless)],
    }


def _network(app: Any, target: str) -> dict[str, Any]:
    """Return the entries of a description that name the network."""
    if chosen := (app.conf.broker_transport_options or {}).get("network"):
        return {"network": str(chosen), "is_chosen": True}
    if app.main and app.main != "__main__":
        return {"network": name_of(app.main)}
    first_word = name_of(re.split("[:. ]", application_of(target))[0])
    settings_module = getattr(django_settings(), "SETTINGS_MODULE", None) or ""
    return {"network": default_name(target, settings_module), "former_network": first_word}


def _result_seconds(app: Any) -> float:
    """Return how long an application keeps results in flowctl; 0 for Celery's default of a day."""
    if not str(app.backend_cls or app.conf.result_backend).startswith("flowctl"):
        return 0.0
    lifetime = app.conf.result_expires
    seconds = lifetime.total_seconds() if isinstance(lifetime, timedelta) else float(lifetime or 0)
    return 0.0 if seconds == _DAY else seconds or sys.float_info.max  # for ever


def _has_router(app: Any) -> bool:
    """Return whether code decides a route, and not only a table."""
    return any(type(route).__name__ != "MapRoute" for route in app.amqp.routes)


def _lifetime(queue: Any) -> float:
    """Return the seconds after which the messages of a queue of kombu expire; 0 for never."""
    milliseconds = (queue.queue_arguments or {}).get("x-message-ttl", 0)
    return float(queue.message_ttl or milliseconds / 1000)


def _add_tasks(layout: Layout, routed: dict[Any, str]) -> list[str]:
    """Give each task a socket in its queue; return the warnings about names that coincide.

    Raises:
        LookupError: a task needs a separate socket, and cannot have one.
    """
    warnings = [
        f"the queues {' and '.join(same)} share the processor {layout.processor_of(same[0])}"
        for same in _collisions(layout.queues).values()
    ]

    shared = _collisions([*(task.name for task in routed), OTHER_TASKS])
    for name, same in shared.items():
        warnings.append(
            f"{' and '.join(same)} would both be named {name}: they run in {OTHER_TASKS}"
        )

    for task, queue in routed.items():
        if name_of(task.name) not in {*shared, OTHER_TASKS}:
            keys = {**_socket(task), **layout.keys_of(queue), **layout.limits_of(queue)}
            layout.sockets_of(queue).setdefault(name_of(task.name), keys)
        elif protections := _protections(task):
            raise LookupError(
                f"{task.name} has {min(protections)}, but shares the name {name_of(task.name)} "
                "with another task: give one of them another `name`"
            )

    return warnings


def django_queues() -> list[str]:
    """Return the queues that Django's settings name, such as `MAIL_CELERY_QUEUE`."""
    settings = django_settings()
    values = (getattr(settings, name) for name in dir(settings) if _QUEUE_SETTING.fullmatch(name))
    return [queue for queue in values if queue and isinstance(queue, str)]


def _load(target: str) -> Loaded:
    application = application_of(target)
    module, _, name = application.partition(":")

    try:
        with refusing_other_workers(lines_of(target)):
            return load(target)
    except ModuleNotFoundError as error:  # Celery tries a missing attribute as a module
        if name and error.name == application:
            raise LookupError(
                f'module {module} has no "{name}": correct it, or name only the module'
            ) from None
        raise
    except AttributeError as error:
        if not name and str(error) == f"module {module!r} has no attribute 'celery'":
            message = f"module {module} has no Celery application: name one as module:attribute"
            raise LookupError(message) from None
        raise


def _schedules_and_differences(
    loaded: Loaded, tasks: list[Any], code: CodeScan, layout: Layout, entries: list[dict[str, Any]]
) -> list[str]:
    """Add the entries of beat and their processors; return what works differently in flowctl."""
    # They import Celery, whose absence `load` has to report.
    from flowctl.portable.celery import differences, refusals, schedules

    app = loaded.app
    refusals.refuse_lossy_features(app, tasks, code, loaded.commands)

    def add_entry(entry: Any, keys: dict[str, Any]) -> None:
        task = app.tasks[entry.task]
        queue = _queue(app, task, [], entry)
        layout.sockets_of(queue)  # only this entry may name the queue
        if layout.keys_of(queue):  # else the name of the processor is its routing key
            keys["payload"][CELERY]["delivery"] = {"routing_key": queue}
        keys = {**_socket(task), **layout.keys_of(queue), **layout.limits_of(queue), **keys}
        entries.append({"name": entry.name, "processor": layout.processor_of(queue), "keys": keys})

    remarks = schedules.add_schedules(app, layout.sockets_of, add_entry)
    return [
        *differences.other_applications(app),
        *differences.differences(app, tasks, code, loaded.commands),
        *remarks,
    ]


def _queue(app: Any, task: Any, warnings: list[str], entry: Any = None) -> str:
    """Return the queue of a task sent without arguments and options, or by an entry of beat."""
    args, kwargs, given = (entry.args, entry.kwargs, entry.options) if entry else ((), {}, {})
    try:
        options = dict(task._get_exec_options(), **given)  # noqa: SLF001
        route = app.amqp.router.route(options, task.name, args, kwargs, task)
    except Exception as error:  # a router may depend on the arguments
        warnings.append(
            f"the route of {task.name} is not known before it is sent ({error!r}): "
            "it has its socket "
            f"in the default queue, and runs in {OTHER_TASKS} of any other"
        )
        return str(app.conf.task_default_queue)

    exchange = getattr(route.get("exchange"), "name", route.get("exchange"))
    key = route.get("routing_key")
    bound = (
        queue
        for queue in app.amqp.queues.values()
        for binding in (queue, *queue.bindings)
        if binding.exchange and (binding.exchange.name, binding.routing_key) == (exchange, key)
    )

    queue = next(bound, route.get("queue") or app.conf.task_default_queue)
    name = str(getattr(queue, "name", queue))
    return str(app.conf.task_default_queue) if name.startswith(_BROADCAST) else name


def _is_built_in(task: Any) -> bool:
    return bool(task.name.startswith("celery.") and task.__module__ == "celery.app.builtins")


def _collisions(texts: Iterable[str]) -> dict[str, list[str]]:
    """Return the texts that have the same name in flowctl, by that name."""
    texts_by_name = defaultdict(list)
    for text in dict.fromkeys(texts):
        texts_by_name[name_of(text)].append(text)
    return {name: same for name, same in texts_by_name.items() if len(same) > 1}


def _protections(task: Any) -> dict[str, bool]:
    """Return the options of a task that are flowctl's; Celery keeps them as attributes."""
    return {key: True for key in ("at_most_once", "hide_input") if getattr(task, key, False)}


def _socket(task: Any) -> dict[str, Any]:
    keys = {"task": task.name, **_protections(task)}
    calls, _, unit = str(task.rate_limit or 0).partition("/")
    if float(calls) and not task.app.conf.worker_disable_rate_limits:
        keys["rate"] = {"calls": float(calls), "per": _SECONDS[unit], "scope": "worker"}
    return keys

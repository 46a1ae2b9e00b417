"""Finds the settings and features of an application that have no effect in flowctl, or another one.

Only names are reported, never values: these may contain passwords.
"""

from __future__ import annotations

import re
import sys
import weakref
from collections.abc import Iterator, Sequence
from contextlib import suppress
from os.path import relpath
from typing import Any

from celery.app.defaults import DEFAULTS
from celery.utils.dispatch import Signal
from celery.worker.control import Panel
from kombu.common import Broadcast

from celery import Task, signals
from flowctl.portable.celery import beat, support
from flowctl.portable.celery.named_queues import python_files
from flowctl.portable.celery.publishing import REDIS_OPTIONS
from flowctl.portable.celery.support import FEATURES, SAME, effect_of

_MOST_NAMES = 3
_FAMILIES = ("beat_", "broker_", "result_", "task_", "worker_")
_OPTIONS = ("network", *REDIS_OPTIONS)
"""The transport options that have an effect."""
_BODY = (
    rb"[^\n]*\n(?:[@) \t][^\n]*\n)*?(?:async )?def [^\n]*\n(?:(?:[) \t\r][^\n]*)?\n)*?[ \t][^\n]*"
)
"""From a decorator to a line of its function."""
_IN_CODE = {
    "revoke or purge in tasks": re.compile(
        rb"\n@(?:\w+\.)*(?:shared_)?task\b" + _BODY + rb"(?:\.revoke|\bcontrol\.purge)\("
    ),
    "sends in worker signals": re.compile(
        rb"\n@(?:\w+\.)*(?:worker|celeryd)_\w+\.connect\b"
        + _BODY
        + rb"\.(?:delay|apply_async|send_task)\("
    ),
    "control and inspect": re.compile(
        rb"\bcontrol\.(?:inspect|broadcast|ping|purge|discard_all|rate_limit|time_limit|autoscale"
        rb"|shutdown|heartbeat|pool_\w+|\w+_consumer|\w+_events|revoke_by_stamped_headers)\("
        rb"|\bcelery\.app\.control import\b"
    ),
    "event receivers": re.compile(
        rb"\bevents\.(?:Receiver|State)\(|\bEventReceiver\(|\bsend_event\("
    ),
}


def differences(app: Any, tasks: Sequence[Any]) -> list[str]:
    """Return one sentence for each effect, with everything in the application that has it."""
    found: dict[str, list[str]] = {}
    uses = (*_settings(app), *_task_options(app, tasks), *_signals())
    for name, effect in uses:
        found.setdefault(effect, []).append(name)
    for feature, names in (*_extensions(app), *_queues(app), *_connections(app), *_code()):
        if names:
            found.setdefault(FEATURES[feature], []).append(f"{feature} ({_some(names)})")
    return [f"{', '.join(names)}: {effect}" for effect, names in found.items() if effect != SAME]


def _some(names: Sequence[str]) -> str:
    """Return the first names of a list.

    >>> _some("abcde")
    'a, b, c and 2 more'
    """
    more = f" and {len(names) - _MOST_NAMES} more" if len(names) > _MOST_NAMES else ""
    return ", ".join(names[:_MOST_NAMES]) + more


def _settings(app: Any) -> Iterator[tuple[str, str]]:
    """Yield the settings that differ from Celery's defaults, in whichever spelling they were set."""
    conf, prefix = app.conf, f"{app.namespace}_".lower() if app.namespace else ""
    given = (str(key).lower() for key in conf)
    names = {key[len(prefix) :] if key.startswith(prefix) else key for key in given}
    for name in sorted({*DEFAULTS, *(name for name in names if name.startswith(_FAMILIES))}):
        value, effect = conf.get(name), effect_of(name, support.SETTINGS)
        if name == "broker_transport_options":
            value = {key: option for key, option in (value or {}).items() if key not in _OPTIONS}
        is_kept = effect in support.OF_OWN_BACKEND and beat.other_backend(app)
        default = DEFAULTS.get(name)
        if value != default and (value or default) and not is_kept:
            yield name, effect


def _task_options(app: Any, tasks: Sequence[Any]) -> Iterator[tuple[str, str]]:
    """Yield the options that tasks set themselves; those that they inherit are reported as settings."""
    inherited = {option: app.conf.get(setting) for option, setting in Task.from_config}
    for option in (
        "acks_on_failure",
        "acks_on_timeout",
    ):  # Celery 5.7 derives them if they are unset
        if option in inherited and inherited[option] is None:
            inherited[option] = inherited["acks_on_failure_or_timeout"] is not False
    for options, effect in support.TASK_OPTIONS.items():
        for option in options.split():
            usual = inherited.get(option, getattr(Task, option, None))
            if names := [task.name for task in tasks if getattr(task, option, usual) != usual]:
                yield f"{option} ({_some(names)})", effect


def _signals() -> Iterator[tuple[str, str]]:
    for name, signal in vars(signals).items():
        if isinstance(signal, Signal) and _has_handlers(signal):
            yield f"signal {name}", effect_of(name, support.SIGNALS)


def _has_handlers(signal: Any) -> bool:
    handlers = (item() if isinstance(item, weakref.ref) else item for _, item in signal.receivers)
    return any(handler and _is_foreign(handler) for handler in handlers)


def _is_foreign(code: object) -> bool:
    """Return whether a function or class is neither Celery's nor flowctl's."""
    package = str(getattr(code, "__module__", "")).partition(".")[0]
    return package not in ("celery", "flowctl", "agentd")


def _extensions(app: Any) -> Iterator[tuple[str, list[str]]]:
    steps = (step for some in app.steps.values() for step in some)
    yield "bootsteps", sorted(getattr(step, "__name__", str(step)) for step in steps)
    yield "remote control commands", [name for name, f in Panel.data.items() if _is_foreign(f)]
    settings: Any = getattr(sys.modules.get("django.conf"), "settings", None)
    backends = getattr(settings, "TASKS", {}) if settings and settings.configured else {}
    yield "django.tasks", ["TASKS"] if "flowctl.django." in str(backends) else []
    if beat.has_scheduler(app):
        return
    if "django_celery_beat.models" in sys.modules:
        yield "django-celery-beat", ["INSTALLED_APPS"]
    if app.conf.beat_schedule:
        both = (signals.before_task_publish, signals.after_task_publish)
        yield "publish signals of schedules", [one.name for one in both if _has_handlers(one)]


def _queues(app: Any) -> Iterator[tuple[str, list[str]]]:
    # Celery sends to the queues on its default exchange by their names.
    queues, default = app.amqp.queues, app.amqp.default_exchange.name
    yield "broadcast queues", [q.alias for q in queues.values() if isinstance(q, Broadcast)]
    plain = [queue for queue in queues.values() if not isinstance(queue, Broadcast)]
    bound = [(part.exchange, part.routing_key) for q in plain for part in (q, *q.bindings)]
    shared = (e for e, key in bound if e and (e.type != "direct" or bound.count((e, key)) > 1))
    yield "exchanges", sorted({exchange.name for exchange in shared if exchange.name} - {default})
    known = {"x-max-priority", "x-queue-type"}
    limited = [q for q in plain if q.max_length or q.max_length_bytes or q.message_ttl or q.expires]
    limited += [q for q in plain if set(q.queue_arguments or ()) - known]
    yield "queue arguments", sorted({queue.name for queue in limited})


def _connections(app: Any) -> Iterator[tuple[str, list[str]]]:
    if "flowctl" not in str(app.conf.broker_transport):
        yield "another transport", ["broker_transport"]
    if beat.other_backend(app):
        yield "another result backend", ["result_backend"]
    elif str(app.conf.result_backend).startswith("rpc"):
        yield "rpc results", ["result_backend"]


def _code() -> Iterator[tuple[str, list[str]]]:
    """Yield what only the code of the project shows, with its files."""
    found: dict[str, list[str]] = {feature: [] for feature in _IN_CODE}
    for file in python_files():
        with suppress(OSError), open(file, "rb") as stream:
            code = stream.read()
            for feature, pattern in _IN_CODE.items() if b"celery" in code.lower() else ():
                found[feature] += [relpath(file)] if pattern.search(code) else []
    yield from found.items()

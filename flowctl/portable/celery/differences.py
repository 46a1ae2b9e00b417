"""Finds the settings and features of an application that have no effect in flowctl, or another one.

Only names are reported, never values: these may contain passwords.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Sequence
from typing import Any

from celery.app.defaults import DEFAULTS
from celery.utils.dispatch import Signal
from kombu.common import Broadcast

from celery import Task, _state, signals
from flowctl.portable.celery import beat, support
from flowctl.portable.celery.code_scan import CodeScan
from flowctl.portable.celery.command_lines import WORKER, Command
from flowctl.portable.celery.handlers import has_handlers
from flowctl.portable.celery.other_brokers import URL, uses_flowctl
from flowctl.portable.celery.pools import kind_of_pool
from flowctl.portable.celery.publishing import REDIS_OPTIONS
from flowctl.portable.celery.support import FEATURES, NO_EFFECT, SAME, Harmless, Unlisted, effect_of
from flowctl.portable.celery.support_worker import COMMANDS, FIELDS, Refusal
from flowctl.portable.django_settings import django_settings

_MOST_NAMES = 3
_FAMILIES = ("beat_", "broker_", "result_", "task_", "worker_")
_OPTIONS = ("network", *REDIS_OPTIONS)
"""The transport options that have an effect."""


def differences(
    app: Any, tasks: Sequence[Any], code: CodeScan, commands: Sequence[Command] = ()
) -> list[str]:
    """Return one sentence for each effect, with everything in the application that has it.

    Features come first, in the order of their table, and `Harmless` effects last.
    """
    names_by_effect: dict[str, list[str]] = {}
    for name, effect in (
        *_features(app, tasks, code, commands),
        *_control_commands(code),
        *_settings(app),
        *_command_options(commands),
        *_task_options(app, tasks),
        *_signals(app),
        *_fields(app, tasks, code),
    ):
        is_idle = isinstance(effect, Unlisted) and effect.startswith(NO_EFFECT)
        names_by_effect.setdefault(Harmless(NO_EFFECT) if is_idle else effect, []).append(name)

    sentences = [
        _sentence(list(dict.fromkeys(names)), effect)
        for effect, names in names_by_effect.items()
        if effect != SAME and not isinstance(effect, Unlisted)
    ]
    return sorted(sentences, key=lambda sentence: isinstance(sentence, Harmless))


def _features(
    app: Any, tasks: Sequence[Any], code: CodeScan, commands: Sequence[Command]
) -> Iterator[tuple[str, str]]:
    uses = dict(code.files_by_feature)
    for find in (_extensions, _schedulers, _queues, _connections, _results):
        uses.update(find(app))
    uses[support.LIMITS_IN_THREADS] = _newly_limited(app, tasks, commands)
    if not any(command.queues for command in commands):
        uses["queues in variables"] = code.unknown_queues
    if not beat.other_backend(app):
        del uses[support.CHORDS]
    for feature, effect in FEATURES.items():
        if names := uses.get(feature):
            yield f"{feature} ({first_names(names)})", effect


def _newly_limited(app: Any, tasks: Sequence[Any], commands: Sequence[Command]) -> list[str]:
    """Return the tasks with time limits, if the pool of one of Celery's workers ignores these."""
    workers = [command.options for command in commands if command.kind == WORKER] or [{}]
    ignoring = [
        options
        for options in workers
        if kind_of_pool(options.get("pool", app.conf.worker_pool)) in ("thread", "solo")
    ]

    limits = ("time_limit", "soft_time_limit")
    return [
        task.name
        for task in tasks
        if any(
            getattr(task, name) or options.get(name) or app.conf[f"task_{name}"]
            for name in limits
            for options in ignoring
        )
    ]


def _control_commands(code: CodeScan) -> Iterator[tuple[str, str]]:
    for command, files in code.files_by_command.items():
        effect = effect_of(command, COMMANDS)
        text = f"raises an error; {effect}" if isinstance(effect, Refusal) else effect
        yield f"{command}() ({first_names(files)})", text


def _command_options(commands: Sequence[Command]) -> Iterator[tuple[str, str]]:
    for command in commands:
        for parameter in command.options:
            option = parameter.replace("_", "-")
            yield f"--{option}", effect_of(option, support.COMMAND_OPTIONS)


def _sentence(names: Sequence[str], effect: str) -> str:
    text = f"{', '.join(names)}: {effect}"
    return Harmless(text) if isinstance(effect, Harmless) else text


def first_names(names: Sequence[str]) -> str:
    """Return the first names of a list.

    >>> first_names("abcde")
    'a, b, c and 2 more'
    """
    more = f" and {len(names) - _MOST_NAMES} more" if len(names) > _MOST_NAMES else ""
    return ", ".join(names[:_MOST_NAMES]) + more


def _settings(app: Any) -> Iterator[tuple[str, str]]:
    """Yield the settings that differ from Celery's defaults, in any spelling."""
    conf = app.conf
    prefix = f"{app.namespace}_".lower() if app.namespace else ""
    given = (str(key).lower() for key in conf)
    names = {key.removeprefix(prefix) for key in given}

    for name in sorted({*DEFAULTS, *(name for name in names if name.startswith(_FAMILIES))}):
        value = conf.get(name)
        effect = effect_of(name, support.SETTINGS)
        if effect == support.UNKNOWN and name not in DEFAULTS:  # only the application reads it
            continue

        if name == "broker_transport_options":
            value = {key: option for key, option in (value or {}).items() if key not in _OPTIONS}
        is_kept = effect in support.OF_OWN_BACKEND and beat.other_backend(app)
        default = DEFAULTS.get(name)
        if value not in (default, URL) and (value or default) and not is_kept:
            yield name, effect


def _task_options(app: Any, tasks: Sequence[Any]) -> Iterator[tuple[str, str]]:
    """Yield the options that tasks set themselves; inherited ones are reported as settings."""
    inherited = {option: app.conf.get(setting) for option, setting in Task.from_config}
    # Celery 5.7 derives them if they are unset.
    for option in ("acks_on_failure", "acks_on_timeout"):
        if option in inherited and inherited[option] is None:
            inherited[option] = inherited["acks_on_failure_or_timeout"] is not False
    for options, effect in support.TASK_OPTIONS.items():
        if effect == SAME:
            continue
        for option in options.split():
            usual = inherited.get(option, getattr(Task, option, None))
            if names := [task.name for task in tasks if getattr(task, option, usual) != usual]:
                yield f"{option} ({first_names(names)})", effect


def _signals(app: Any) -> Iterator[tuple[str, str]]:
    sent = signals.beat_init if beat.has_scheduler(app) else None
    for name, signal in vars(signals).items():
        if isinstance(signal, Signal) and signal is not sent and has_handlers(signal):
            yield f"signal {name}", effect_of(name, support.SIGNALS)


def _fields(app: Any, tasks: Sequence[Any], code: CodeScan) -> Iterator[tuple[str, str]]:
    """Yield the names by which an application would notice each row of `FIELDS`."""
    settings = dict(_settings(app))
    for row in FIELDS.values():
        for name in row.uses.split():
            if name in DEFAULTS:
                yield from [(name, row.effect)] if name in settings else []
            elif signal := getattr(signals, name, None):
                yield from [(f"signal {name}", row.effect)] if has_handlers(signal) else []
            elif places := _places(name, app, tasks, code):
                yield f"{name} ({first_names(places)})", row.effect


def _places(attribute: str, app: Any, tasks: Sequence[Any], code: CodeScan) -> list[str]:
    """Return the tasks that set an option or override a method; for another name, its files."""
    if not hasattr(Task, attribute):
        return code.files_by_name.get(attribute, [])
    setting = dict(Task.from_config).get(attribute)
    usual = app.conf.get(setting) if setting else getattr(Task, attribute)
    own = {task.name: getattr(task, attribute) for task in tasks}
    return [name for name, value in own.items() if getattr(value, "__func__", value) != usual]


def _extensions(app: Any) -> Iterator[tuple[str, list[str]]]:
    steps = (step for group in app.steps.values() for step in group)
    yield "bootsteps", sorted(getattr(step, "__name__", str(step)) for step in steps)
    backends = getattr(django_settings(), "TASKS", {})
    yield support.WITHOUT_DJANGO_TASKS, ["TASKS"] if "flowctl.django." in str(backends) else []


def _schedulers(app: Any) -> Iterator[tuple[str, list[str]]]:
    chosen = beat.scheduler_class(app)
    settings = [str(key) for key in app.conf if "redbeat_" in str(key).lower()]
    if any(base.__module__.startswith("redbeat.") for base in chosen.__mro__):
        has_url = any(key.lower().endswith("redbeat_redis_url") for key in settings)
        yield "RedBeat without its own URL", [] if has_url else ["broker_url"]


def _queues(app: Any) -> Iterator[tuple[str, list[str]]]:
    # Celery sends to the queues on its default exchange by their names.
    queues = app.amqp.queues
    default = app.amqp.default_exchange.name
    yield "broadcast queues", [q.alias for q in queues.values() if isinstance(q, Broadcast)]
    plain = [queue for queue in queues.values() if not isinstance(queue, Broadcast)]
    bound = [(part.exchange, part.routing_key) for q in plain for part in (q, *q.bindings)]
    shared = (e for e, key in bound if e and (e.type != "direct" or bound.count((e, key)) > 1))
    yield "exchanges", sorted({exchange.name for exchange in shared if exchange.name} - {default})
    known = {"x-max-priority", "x-queue-type", "x-message-ttl"}
    limited = [q for q in plain if q.max_length or q.max_length_bytes or q.expires]
    limited += [q for q in plain if set(q.queue_arguments or ()) - known]
    yield "queue arguments", sorted({queue.name for queue in limited})


def _origin(setting: str) -> str:
    """Return the name of a setting, or of the variable that overrides it."""
    variable = f"CELERY_{setting.upper()}"
    return f"the variable {variable}" if os.environ.get(variable) else setting


def _connections(app: Any) -> Iterator[tuple[str, list[str]]]:
    if not uses_flowctl(app):
        yield "another transport", [_origin("broker_url")]
    backend = _origin("result_backend")
    if "://" in beat.other_backend(app):  # an application reads a backend without a URL itself
        yield "another result backend", [backend]
    elif str(app.conf.result_backend).startswith("rpc"):
        yield "rpc results", [backend]


def _results(app: Any) -> Iterator[tuple[str, list[str]]]:
    """Yield what an application loses if flowctl's result backend has replaced its own."""
    if beat.other_backend(app):
        return
    if "django_celery_results.models" in sys.modules:
        yield "django-celery-results", ["INSTALLED_APPS"]
    conf = app.conf
    if (
        conf.result_extended
        and conf.task_serializer == "pickle"
        and conf.result_serializer == "json"
    ):
        yield "extended results of pickled tasks", ["result_extended"]


def other_applications(app: Any) -> list[str]:
    """Return a warning if the process has further applications whose tasks bypass flowctl."""
    others = [other for other in _state._get_active_apps() if other is not app]  # noqa: SLF001
    # Celery makes the application "default" itself.
    names = {str(other.main) for other in others if not uses_flowctl(other)} - {"default"}
    feature = "another application"
    return [f"{feature} ({first_names(sorted(names))}): {FEATURES[feature]}"] if names else []

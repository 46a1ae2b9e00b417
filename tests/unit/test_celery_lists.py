"""Each option and command of the installed Celery is known, so that a new one fails a test."""

import inspect

import amqp
import pytest
from celery import Celery, Task
from celery.worker.control import Panel
from kombu import Producer

from flowctl.errors import Refused
from flowctl.portable.celery import support
from flowctl.portable.celery.handlers import is_foreign
from flowctl.portable.celery.support_worker import COMMANDS, FIELDS, Refusal
from flowctl.services.calls import celery_control
from tests.celery_differential import changes, options

OF_CELERY = [name for name, handler in Panel.data.items() if not is_foreign(handler)]


def test_each_option_of_a_send_is_compared_or_has_a_reason() -> None:
    app = Celery(set_as_current=False)
    steps = Task.apply_async, app.send_task, app.amqp.as_task_v2, app.amqp.send_task_message
    names = {name for name, _ in amqp.Message.PROPERTIES}
    for step in (*steps, Producer.publish):
        parameters = inspect.signature(step).parameters.values()
        names |= {p.name for p in parameters if p.kind is not p.VAR_KEYWORD}
    texts = [text for name, text in vars(options).items() if name.isupper() and type(text) is str]
    assert names - {"self", *options.OPTIONS, *" ".join(texts).split()} == set()


def test_each_setting_that_is_listed_as_the_same_has_a_case_of_its_effect() -> None:
    tables = {"": support.SETTINGS, "Task.": support.TASK_OPTIONS, "--": support.COMMAND_OPTIONS}
    listed = {
        prefix + name
        for prefix, table in tables.items()
        for names, effect in table.items()
        for name in names.split()
        if effect == support.SAME
    }
    cases = {name for profile in changes.PROFILES.values() for name in profile.names}
    assert listed == cases | set(changes.IN_EVERY_PROFILE)


def test_plan_can_report_each_field_that_leaves_something_to_do() -> None:
    reported = (*COMMANDS.values(), *(row.effect for row in FIELDS.values() if row.uses))
    effects = (row.effect for row in FIELDS.values())
    assert [e for e in effects if e not in reported and not isinstance(e, support.Unlisted)] == []


def test_each_option_of_a_task_is_classified() -> None:
    internal = ("abstract", "from_config", "request_stack")
    names = [
        name
        for name, value in vars(Task).items()
        if not (name.startswith("_") or name in internal)
        and not (callable(value) or hasattr(value, "__get__"))
    ]
    assert [n for n in names if support.effect_of(n, support.TASK_OPTIONS) == support.UNKNOWN] == []


def test_each_command_is_classified() -> None:
    assert [n for n in OF_CELERY if support.effect_of(n, COMMANDS) == support.UNKNOWN] == []


def test_a_command_that_is_not_answered_raises_its_reason() -> None:
    for name in OF_CELERY:
        if isinstance(reason := support.effect_of(name, COMMANDS), Refusal):
            with pytest.raises(Refused) as refusal:
                celery_control.answer(None, "shop", {"method": name}, print)
            assert reason in str(refusal.value)

"""`plan` lists what an application uses and flowctl treats differently, and nothing else."""

from __future__ import annotations

import sys
from types import ModuleType, SimpleNamespace
from typing import Any

import django.conf
import pytest
from celery import Celery, bootsteps, signals
from celery.app.defaults import DEFAULTS
from celery.beat import PersistentScheduler
from celery.utils.dispatch import Signal
from celery.worker.control import Panel
from kombu import Exchange, Queue
from kombu.common import Broadcast

from flowctl.portable.celery import support
from flowctl.portable.celery.code_scan import scan_code
from flowctl.portable.celery.description import django_queues
from flowctl.portable.celery.differences import differences

MOVED = {"broker_transport": "flowctl.celery:Transport", "result_backend": "flowctl://"}
OF_NEWER_RELEASES = """beat_enable_remote_control beat_remote_control_max_tick_age
broker_pool_acquire_timeout database_engine_callback result_chord_expires result_failure_expires
task_acks_on_failure task_acks_on_timeout task_repr_maxlevels task_retry_on_worker_lost
worker_log_datefmt worker_pool_start_method worker_task_log_datefmt""".split()  # noqa: SIM905


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    for signal in vars(signals).values():
        if isinstance(signal, Signal):
            monkeypatch.setattr(signal, "receivers", [])


def nothing() -> None: ...


def application(**settings: Any) -> Celery:
    app = Celery("shop", set_as_current=False)
    app.conf.update({**MOVED, **settings})
    return app


def subjects(app: Celery, *tasks: Any) -> list[str]:
    return [sentence.partition(": ")[0] for sentence in differences(app, tasks, scan_code())]


def test_every_setting_and_signal_of_celery_is_classified() -> None:
    names = [(name, support.SETTINGS) for name in (*DEFAULTS, *OF_NEWER_RELEASES)]
    names += [(n, support.SIGNALS) for n, item in vars(signals).items() if isinstance(item, Signal)]
    assert [n for n, table in names if support.effect_of(n, table) == support.UNKNOWN] == []


def test_defaults_and_what_works_are_not_listed() -> None:
    app = application(
        task_acks_late=False, timezone="Europe/Berlin", task_time_limit=5,
        broker_transport_options={"network": "shop"}, task_queues=[Queue("celery"), Queue("mail")],
    )  # fmt: skip
    assert subjects(app, app.task(nothing, name="a", shared=False, max_retries=7)) == []


def test_settings_with_one_effect_share_a_sentence_without_their_values() -> None:
    app = application(broker_url="amqp://me:s3cret@host", broker_heartbeat=0, worker_invented=1)
    assert differences(app, [], scan_code()) == [
        f"worker_invented: {support.UNKNOWN}",
        f"broker_heartbeat, broker_url: {support.SETTINGS['broker_*']}",
    ]


@pytest.mark.parametrize(
    ("namespace", "names"),
    [
        ("CELERY", ("CELERY_TASK_ACKS_LATE", "CELERY_WORKER_INVENTED")),
        (None, ("CELERY_ACKS_LATE",)),
    ],
)
def test_settings_are_found_in_each_spelling(namespace, names) -> None:
    app = Celery("shop", set_as_current=False)
    app.config_from_object(SimpleNamespace(**dict.fromkeys(names, True)), namespace=namespace)
    unknown = ["worker_invented"] if namespace else []
    assert subjects(app) == [*unknown, "another transport (broker_transport)", "task_acks_late"]


def test_what_the_former_result_backend_did_is_named(monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "django_celery_results.models", ModuleType("models"))
    settings = {"result_extended": True, "task_serializer": "pickle"}
    lost = {
        "django-celery-results (INSTALLED_APPS)",
        "extended results of pickled tasks (result_extended)",
    }
    assert lost <= set(subjects(application(**settings)))
    assert lost.isdisjoint(subjects(application(result_backend="redis://localhost", **settings)))


def test_settings_of_another_backend_keep_their_effect() -> None:
    settings = {"result_expires": 60, "redis_max_connections": 5}
    assert subjects(application(**settings)) == ["result_expires", "redis_max_connections"]
    kept = application(result_backend="redis://localhost", **settings)
    assert subjects(kept) == ["another result backend (result_backend)"]


@pytest.mark.parametrize(
    ("backend", "expected"),
    [("flowctl.django.TaskBackend", ["django.tasks (TASKS)"]), ("other.Backend", [])],
)
def test_django_tasks_are_listed_if_flowctl_runs_them(backend, expected, monkeypatch) -> None:
    app = application()
    settings = SimpleNamespace(configured=True, TASKS={"default": {"BACKEND": backend}})
    monkeypatch.setitem(sys.modules, "django.conf", SimpleNamespace(settings=settings))
    assert subjects(app) == expected


def test_options_name_their_tasks_unless_a_setting_gives_them() -> None:
    app = application(task_reject_on_worker_lost=True)
    late = [app.task(nothing, name=name, shared=False, acks_late=True) for name in "abcde"]
    batch = app.task(nothing, name="f", shared=False, Strategy="batches:strategy")
    expected = ["Strategy (f)", "task_reject_on_worker_lost", "acks_late (a, b, c and 2 more)"]
    assert subjects(app, *late, batch) == expected


def test_extensions_queues_and_code_are_listed(tmp_path, monkeypatch) -> None:
    class Probe(bootsteps.StartStopStep): ...

    def handler(**_: Any) -> None: ...

    news = Queue("news", Exchange("topics", "topic"), queue_arguments={"x-max-length": 5})
    app = application(task_queues=[Broadcast("all"), news])
    app.steps["worker"].add(Probe)
    monkeypatch.setitem(Panel.data, "flush", handler)
    signals.heartbeat_sent.connect(handler)
    signals.task_prerun.connect(handler)
    (tmp_path / "views.py").write_text(
        "from shop.celery import app\napp.control.inspect().active()"
    )
    (tmp_path / "stop.py").write_text("from shop.celery import app\napp.control.revoke('a')")
    (tmp_path / "jobs.py").write_text(
        "import celery\n@celery.signals.worker_ready.connect\ndef start(**_):\n    log()\n\n    warm.delay()\n"
        "@app.task(\n    bind=True,\n)\ndef stop(self, other):\n    self.app.control.revoke(other)\n"
    )
    (tmp_path / "apart.py").write_text(
        "import celery\n@worker_ready.connect\ndef start(**_):\n    log()\n@app.task\ndef run():\n"
        "    warm.delay()\ndef view(result):\n    result.revoke()\n"
    )
    assert subjects(app) == [
        "signal heartbeat_sent", "bootsteps (Probe)", "remote control commands (flush)",
        "broadcast queues (all)", "exchanges (topics)", "queue arguments (news)",
        "revoke or purge in tasks (jobs.py)", "sends in worker signals (jobs.py)",
        "control and inspect (views.py)",
    ]  # fmt: skip


def test_schedulers_that_would_not_run_are_listed() -> None:
    class Tenants(PersistentScheduler): ...

    app = application(beat_scheduler=Tenants, redbeat_redis_url="redis://127.0.0.1")
    assert subjects(app) == [
        "subclass of PersistentScheduler (Tenants)",
        "RedBeat (redbeat_redis_url)",
    ]


@pytest.mark.parametrize(
    ("code", "feature"),
    [
        ("from kombu import (\n    Queue,\n    Connection,\n)", "connections of kombu"),
        ("kombu.Connection(url)", "connections of kombu"),
        ("app.connection_for_write(url, transport='amqp')", "connections of kombu"),
        ("redis.llen('mail')", "queue lengths in Redis"),
        ("client().llen('mail')", "queue lengths in Redis"),
        ("from celery.app.control import Inspect", "control and inspect"),
        ("app.events.Receiver(connection)", "event receivers"),
        ("if a:\n  @shared_task\n  def stop(r):\n    r.revoke()", "revoke or purge in tasks"),
    ],
)
def test_code_that_reaches_the_old_broker_is_listed(code: str, feature: str, tmp_path) -> None:
    (tmp_path / "jobs.py").write_text(f"import celery\n{code}")
    assert subjects(application()) == [f"{feature} (jobs.py)"]


def test_comments_and_texts_are_not_code(tmp_path) -> None:
    code = "import celery\n# app.control.inspect()\nHINT = 'use redis.llen(name)'\n"
    (tmp_path / "jobs.py").write_text(code)
    assert subjects(application()) == []


def test_django_that_is_imported_without_settings_is_ignored(monkeypatch) -> None:
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    monkeypatch.setattr(django.conf, "settings", django.conf.LazySettings())
    assert subjects(application()) == []
    assert django_queues() == []

"""`plan` lists what an application uses and flowctl treats differently, and nothing else."""

import sys
from types import ModuleType, SimpleNamespace
from typing import Any

import django.conf
import pytest
from celery import Celery, bootsteps, signals
from celery.app.defaults import DEFAULTS
from celery.bin.beat import beat as beat_command
from celery.bin.worker import worker as worker_command
from celery.exceptions import CDeprecationWarning
from celery.utils.dispatch import Signal
from celery.worker.control import Panel
from kombu import Exchange, Queue
from kombu.common import Broadcast

from flowctl.portable.celery import loading, support
from flowctl.portable.celery.code_scan import scan_code
from flowctl.portable.celery.command_lines import Command
from flowctl.portable.celery.description import django_queues
from flowctl.portable.celery.differences import differences
from flowctl.portable.celery.refusals import refuse_lossy_features

MOVED = {"broker_transport": "flowctl.celery:Transport", "result_backend": "flowctl://"}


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


def test_every_setting_signal_and_option_of_celery_is_classified() -> None:
    names = [(name, support.SETTINGS) for name in DEFAULTS]
    names += [(n, support.SIGNALS) for n, item in vars(signals).items() if isinstance(item, Signal)]
    options = (*worker_command.params, *beat_command.params)
    names += [(option.name.replace("_", "-"), support.COMMAND_OPTIONS) for option in options]
    assert [n for n, table in names if support.effect_of(n, table) == support.UNKNOWN] == []


def test_defaults_and_what_works_are_not_listed() -> None:
    app = application(
        task_acks_late=False, timezone="Europe/Berlin", task_soft_time_limit=5,
        broker_transport_options={"network": "shop"}, task_queues=[Queue("celery"), Queue("mail")],
    )  # fmt: skip
    assert subjects(app, app.task(nothing, name="a", shared=False, max_retries=7)) == []


def test_settings_with_one_effect_share_a_sentence_without_their_values(monkeypatch) -> None:
    monkeypatch.setitem(DEFAULTS, "worker_invented", None)  # by a newer Celery
    app = application(broker_url="amqp://me:s3cret@host", broker_heartbeat=0, worker_invented=1)
    assert differences(app, [], scan_code()) == [
        f"worker_invented: {support.UNKNOWN}",
        "broker_heartbeat, broker_url: no effect",
    ]


@pytest.mark.parametrize(
    ("namespace", "names"),
    [
        ("CELERY", ("CELERY_TASK_ALWAYS_EAGER", "CELERY_WORKER_INVENTED")),
        (None, ("CELERY_ALWAYS_EAGER",)),
    ],
)
def test_settings_are_found_in_each_spelling(namespace, names, monkeypatch) -> None:
    monkeypatch.setitem(DEFAULTS, "worker_invented", None)
    app = Celery("shop", set_as_current=False)
    app.config_from_object(SimpleNamespace(**dict.fromkeys(names, True)), namespace=namespace)
    unknown = ["worker_invented"] if namespace else []
    assert subjects(app) == ["another transport (broker_url)", "task_always_eager", *unknown]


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
    assert subjects(application(**settings)) == ["redis_max_connections"]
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
    app = application(task_default_priority=5)
    urgent = [app.task(nothing, name=name, shared=False, priority=9) for name in "abcde"]
    expected = ["task_default_priority, priority (a, b, c and 2 more)"]
    with pytest.warns(CDeprecationWarning, match="'priority' task attribute"):
        assert subjects(app, *urgent) == expected


def test_what_leaves_nothing_to_do_is_not_listed() -> None:
    app = Celery("shop", set_as_current=False, broker="flowctl://", backend="django-db")
    app.conf.update(task_acks_late=True, worker_pool="threads", worker_max_tasks_per_child=5)
    app.conf.worker_readiness_file = "ready"  # a setting of the application
    assert subjects(app) == []


def test_another_backend_is_a_danger_only_to_chords(tmp_path) -> None:
    (tmp_path / "jobs.py").write_text("from celery import chord")
    assert subjects(application()) == []
    assert subjects(application(result_backend="django-db")) == [f"{support.CHORDS} (jobs.py)"]


def test_a_queue_in_a_variable_is_listed_unless_the_worker_names_its_queues(tmp_path) -> None:
    (tmp_path / "shelves.py").write_text(
        "FAST = 'fast'\nadd.apply_async(queue=FAST)\nadd.apply_async(queue=None)\n"
        "def save(priority): add.apply_async(queue=priority)"
    )
    assert subjects(application()) == ["queues in variables (shelves.py:4)"]
    worker = Command("worker", {"queues": ["fast"], "uid": "shop", "pidfile": "shop.pid"})
    sentences = differences(application(), [], scan_code(), [worker])
    assert [sentence.partition(": ")[0] for sentence in sentences] == ["--uid", "--pidfile"]


def test_installed_packages_with_tasks_are_read(tmp_path_factory, monkeypatch) -> None:
    package = ModuleType("installed")
    (folder := tmp_path_factory.mktemp("site-packages") / "installed").mkdir()
    package.__path__ = [str(folder)]
    monkeypatch.setitem(sys.modules, "installed", package)
    (folder / "views.py").write_text("import celery\nr.llen('a')\nadd.apply_async(queue='bulk')")
    code = scan_code(["installed.tasks"])
    assert (code.queues, code.module_files) == (["bulk"], {})
    assert code.files_by_feature["queue lengths in Redis"] == ["installed/views.py"]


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
        "bootsteps (Probe)",
        "revoke or purge in tasks (jobs.py)",
        "broadcast queues (all)", "exchanges (topics)", "queue arguments (news)",
        "active() (views.py)", "signal heartbeat_sent",
    ]  # fmt: skip


def refusal(app: Celery, *tasks: Any, commands: tuple[Command, ...] = ()) -> str:
    try:
        refuse_lossy_features(app, tasks, scan_code(), commands)
    except LookupError as error:
        return str(error).partition("), ")[0]
    return ""


def test_a_scheduler_that_would_not_run_is_refused_until_one_is_chosen(monkeypatch) -> None:
    monkeypatch.delitem(sys.modules, "redbeat", raising=False)
    app = application(redbeat_redis_url="redis://127.0.0.1")
    assert refusal(app) == "with RedBeat (redbeat_redis_url"

    assert refusal(app, commands=(Command("worker", {}),))
    assert not refusal(app, commands=(Command("beat", {}),))
    assert not refusal(app, commands=(Command("worker", {"beat": True}),))
    app.conf.beat_scheduler = "celery.beat:PersistentScheduler"
    assert not refusal(app)


def test_django_celery_beat_runs_unless_a_scheduler_is_chosen(monkeypatch) -> None:
    def scheduler(*commands: Command, **settings: str) -> str:
        app = application(**settings)
        loading._imply_scheduler(app, commands)
        return app.conf.beat_scheduler

    monkeypatch.delitem(sys.modules, "django_celery_beat.models", raising=False)
    usual = scheduler()
    assert usual != loading.DATABASE_SCHEDULER

    monkeypatch.setitem(sys.modules, "django_celery_beat.models", ModuleType("models"))
    assert scheduler() == scheduler(Command("worker", {})) == loading.DATABASE_SCHEDULER
    assert scheduler(Command("beat", {})) == scheduler(beat_scheduler=usual) == usual


def test_a_task_that_expects_batches_is_refused() -> None:
    app = application()
    plain = app.task(nothing, name="plain", shared=False)
    batch = app.task(nothing, name="batch", shared=False, Strategy="batches:strategy")
    assert refusal(app, plain, batch) == "with the option Strategy (batch"


@pytest.mark.parametrize("signal", ["ready", "process_init", "shutting_down", "process_shutdown"])
def test_a_send_in_a_signal_is_refused_only_if_it_would_be_lost(signal: str, tmp_path) -> None:
    code = f"import celery\n@worker_{signal}.connect\ndef handle(**_):\n    report.delay()"
    (tmp_path / "jobs.py").write_text(code)
    assert bool(refusal(application())) == ("shut" in signal)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "feature"),
    [
        ("from kombu import (\n    Queue,\n    Connection,\n)", "connections of kombu"),
        ("kombu.Connection(url)", "connections of kombu"),
        ("app.connection_for_write(url, transport='amqp')", "connections of kombu"),
        ("redis.llen('mail')", "queue lengths in Redis"),
        ("channel.client.lrange('mail', 0, -1)", "queue lengths in Redis"),
        ("self.request.delivery_info['redelivered']", "redelivered"),
        ("client().llen('mail')", "queue lengths in Redis"),
        ("from celery.app.control import Inspect\nInspect().reserved()", "reserved()"),
        ("workers_inspect = app.control.inspect()\nworkers_inspect.conf()", "conf()"),
        ("app.control.ping()\npool.shutdown()\napp.control.pool_grow()", "pool_grow()"),
        ("app.events.Receiver(connection)", "event receivers"),
        ("if a:\n  @shared_task\n  def stop(r):\n    r.revoke()", "revoke or purge in tasks"),
    ],
)
def test_code_that_reaches_the_old_broker_is_listed(code: str, feature: str, tmp_path) -> None:
    (tmp_path / "jobs.py").write_text(f"import celery\n{code}")
    assert subjects(application()) == [f"{feature} (jobs.py)"]


def test_fields_that_differ_are_listed_for_what_would_notice_them(tmp_path) -> None:
    def handler(**_: Any) -> None: ...

    app = application(task_time_limit=5)
    signals.task_rejected.connect(handler)
    (tmp_path / "jobs.py").write_text("import celery\nshard = current_process().index")
    plain = app.task(nothing, name="a", shared=False)
    hooked = app.task(nothing, name="b", shared=False, time_limit=9)
    assert subjects(app, plain, hooked) == [
        "signal task_rejected", "current_process (jobs.py)",
        "task_time_limit, time_limit (b)",
    ]  # fmt: skip


def test_time_limits_are_listed_if_the_pool_has_ignored_them() -> None:
    app = application()
    tasks = [app.task(nothing, name="a", shared=False, soft_time_limit=5)]
    (sentence,) = differences(app, tasks, scan_code(), [Command("worker", {"pool": "threads"})])
    assert sentence.startswith(f"{support.LIMITS_IN_THREADS} (a): ")
    assert subjects(app, *tasks) == []


def test_comments_and_texts_are_not_code(tmp_path) -> None:
    code = "import celery\n# app.control.inspect()\nHINT = 'use redis.llen(name)'\n"
    (tmp_path / "jobs.py").write_text(code)
    assert subjects(application()) == []


def test_django_that_is_imported_without_settings_is_ignored(monkeypatch) -> None:
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    # `setattr` of pytest 9.0 asks the value for its class, which would load the settings.
    monkeypatch.setitem(vars(django.conf), "settings", django.conf.LazySettings())
    assert subjects(application()) == []
    assert django_queues() == []

"""No form of `broker_url`, and no connection, sends a task to another broker unnoticed."""

import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import kombu
import pytest
from celery import Celery
from kombu.exceptions import OperationalError

from flowctl.celery import Transport
from flowctl.celery.cluster import CLUSTER
from flowctl.errors import Misconfigured
from flowctl.portable.celery import description
from flowctl.portable.celery.code_scan import CodeScan
from flowctl.portable.celery.differences import differences, other_applications
from flowctl.portable.celery.loading import Loaded
from flowctl.portable.celery.other_brokers import overriding_url
from flowctl.portable.celery.support import CHORDS


@pytest.fixture
def old_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `memory://` stand for a server."""
    monkeypatch.setattr("kombu.transport.memory.Transport.driver_type", "redis")


def application(**settings: Any) -> Celery:
    app = Celery("shop", set_as_current=False, backend="flowctl://")
    app.conf.update(broker_transport="flowctl.celery:Transport", **settings)
    return app


@pytest.mark.parametrize("setting", ["broker_url", "broker_write_url", "CELERY_BROKER_URL"])
@pytest.mark.parametrize("separator", [";", None])
def test_failover_keeps_the_transport(setting: str, separator: str | None, monkeypatch) -> None:
    urls = ["memory://one", "memory://two"]
    app = application(**{setting.lower(): separator.join(urls) if separator else urls})
    if setting.isupper():
        monkeypatch.setenv(setting, ";".join(urls))
    for connection in (app.connection(), app.connection().clone()):
        assert isinstance(connection.transport, Transport)
        for _ in urls:
            connection.maybe_switch_next()
            connection.collect()
            assert isinstance(connection.transport, Transport)


@pytest.mark.parametrize(
    "name", ["broker_url", "broker_read_url", "broker_write_url", "CELERY_BROKER_URL"]
)
def test_a_url_that_overrides_the_transport_is_refused(name: str, monkeypatch) -> None:
    url = "memory+memory://secret@one"
    app = application() if name.isupper() else application(**{name: [url]})
    if name.isupper():
        monkeypatch.setenv(name, url)
    message = rf'^{name} begins with "memory\+memory://", which overrides broker_transport'
    with pytest.raises(Misconfigured, match=message):
        app.send_task("shop.add", queue="overridden")
    with pytest.raises(Misconfigured, match=message):
        app.send_task("shop.add", queue="overridden", ignore_result=True)
    assert kombu.Connection("memory://").default_channel._size("overridden") == 0
    monkeypatch.setattr(description, "_load", lambda _target: Loaded(app, [], {}))
    with pytest.raises(LookupError, match=message):
        description.describe("shop")


@pytest.mark.parametrize(
    ("namespace", "name"), [("CELERY", "CELERY_BROKER_URL"), ("JOBS", "JOBS_BROKER_URL")]
)
def test_the_refusal_names_the_setting_with_its_namespace(namespace: str, name: str) -> None:
    app = Celery("shop", set_as_current=False)
    settings = {
        name: "memory+memory://",
        f"{namespace}_BROKER_TRANSPORT": "flowctl.celery:Transport",
    }
    app.config_from_object(SimpleNamespace(**settings), namespace=namespace)
    assert overriding_url(app).endswith(f"remove {name}")


def waiting(queue: str) -> int:
    return int(kombu.Connection("memory://").default_channel._size(queue))


@pytest.mark.usefixtures("old_broker")
def test_a_send_over_another_connection_is_refused() -> None:
    app = application()
    with kombu.Connection("memory://one") as old:
        for way in ({"connection": old}, {"producer": app.amqp.Producer(old)}):
            with pytest.raises(Misconfigured, match=r"^shop\.add was not sent: the `connection`"):
                app.send_task("shop.add", queue="connected", **way)
    assert waiting("connected") == 0


@pytest.mark.parametrize("name", ["CELERY_BROKER_URL", "CELERY_BROKER_WRITE_URL"])
@pytest.mark.usefixtures("old_broker")
def test_a_variable_that_replaces_flowctls_url_is_refused(name: str, monkeypatch) -> None:
    monkeypatch.setenv(name, "memory://")
    app = Celery("shop", set_as_current=False, broker="flowctl://")
    with pytest.raises(Misconfigured, match=f"was not sent: {name} leads to another broker"):
        app.send_task("shop.add", queue="replaced")
    assert waiting("replaced") == 0
    warnings = differences(app, [], CodeScan([], [], {CHORDS: []}, {}, {}, {}))
    assert warnings[0].startswith("another transport (")


@pytest.mark.usefixtures("old_broker")
def test_results_in_flowctl_need_its_broker() -> None:
    app = Celery("shop", set_as_current=False, broker="memory://", backend="flowctl://")
    with pytest.raises(Misconfigured, match="broker_url leads to another broker"):
        app.send_task("shop.add")


@pytest.mark.usefixtures("old_broker")
def test_a_second_application_keeps_its_broker() -> None:
    assert application().amqp.send_task_message
    Celery("mail", set_as_current=False, broker="memory://").send_task("mail.send", queue="second")
    assert waiting("second") == 1


@pytest.mark.usefixtures("old_broker")
def test_a_worker_of_celery_finishes_its_chains_on_the_old_broker(monkeypatch) -> None:
    monkeypatch.setenv("CELERY_BROKER_URL", "memory://")
    monkeypatch.setattr("celery.app.trace._localized", [{}, (), "celery@old"])
    Celery("shop", set_as_current=False, broker="flowctl://").send_task("shop.add", queue="drained")
    assert waiting("drained") == 1


@pytest.mark.slow
@pytest.mark.parametrize("first", ["pass", "from kombu import Queue"])
def test_a_sender_that_has_not_imported_flowctl_refuses_the_variable(monkeypatch, first) -> None:
    monkeypatch.setenv("CELERY_BROKER_URL", "memory://")
    sender = f"{first}; from celery import Celery; Celery(broker='flowctl://').send_task('add')"
    done = subprocess.run(
        [sys.executable, "-c", sender], capture_output=True, text=True, check=False
    )
    assert "Misconfigured: add was not sent: CELERY_BROKER_URL leads" in done.stderr


def test_a_test_can_send_to_memory_also_from_a_thread() -> None:
    app = Celery("shop", set_as_current=False, broker="memory://", backend="flowctl://")
    with ThreadPoolExecutor() as threads:
        threads.submit(app.send_task, "shop.add", queue="tested").result()
    assert waiting("tested") == 1


def test_further_applications_are_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    apps = [application(), application(), Celery("mail", set_as_current=False)]
    monkeypatch.setattr("celery._state._get_active_apps", lambda: apps)
    (warning,) = other_applications(apps[0])
    assert warning.startswith("another application (mail): ")


@pytest.mark.slow
def test_health_checks_fail_without_the_broker(tmp_path, monkeypatch) -> None:
    app = application(broker_connection_timeout=0.2)
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("FLOWCTL_BROKER", f"amqp://u:p@127.0.0.1:{closed.getsockname()[1]}/")
        CLUSTER.close()  # the settings are read when a session opens
        connection = app.connection()
        try:
            assert connection.default_channel  # a send does not wait for a check
            for check in (lambda: connection.ensure_connection(max_retries=0), app.control.ping):
                with pytest.raises(OperationalError, match=r"127\.0\.0\.1"):
                    check()
        finally:
            CLUSTER.close()

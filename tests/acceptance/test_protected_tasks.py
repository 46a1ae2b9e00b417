"""`at_most_once` and `hide_input` on real daemons; `chaos/test_crash_windows.py` has the failpoints."""

import importlib
import json
import os
import shutil
import signal
import sys
import sysconfig
from pathlib import Path

import pytest
from celery.exceptions import WorkerLostError
from celery.signals import before_task_publish

from flowctl import CallFailed
from flowctl.celery.cluster import CLUSTER
from flowctl.model.addresses import QueueName
from flowctl.tui.views import queued
from tests.acceptance import payload_markers
from tests.support.api import Api
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster

MARK = "password-was-planted"
NOTE = "`at_most_once` keeps it from starting again"


@pytest.fixture(scope="module")
def cluster(request):
    return start_cluster(request, slots=8)


@pytest.fixture(scope="module")
def project(cluster, tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    for name in ("protected_app.py", "protected_celery_app.py"):
        shutil.copy(Path(__file__).with_name(name), folder)
    (folder / "requirements.txt").touch()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FLOWCTL_HOME", str(cluster.home))
        patch.chdir(folder)
        patch.syspath_prepend(folder)
        yield folder


@pytest.fixture(scope="module")
def bank(cluster, project):
    module = importlib.import_module("protected_app")
    cluster.flowctl("apply", "protected_app:app", "--wait")
    yield module
    module.app.close()
    del sys.modules["protected_app"]


@pytest.fixture(scope="module")
def devices(cluster, project):
    source = {"path": ".", "celery": "protected_celery_app:app"}
    processor = {"source": source, "env": {"PYTHONPATH": sysconfig.get_path("purelib")}}
    recipe = project / "devices.yaml"
    recipe.write_text(json.dumps({"network": "devices", "processors": {"celery": processor}}))
    cluster.flowctl("apply", str(recipe), "--wait")
    CLUSTER.close()
    yield importlib.import_module("protected_celery_app")
    CLUSTER.close()


@pytest.fixture
def ledger(tmp_path):
    file = tmp_path / "ledger"
    file.touch()
    return file


def failure_of(handle):
    with pytest.raises(CallFailed) as raised:
        handle.result(timeout=TIMEOUT)
    return str(raised.value)


def retry(cluster, call_id):
    cluster.flowctl("errors", "retry", call_id)
    until(lambda: cluster.json("show", "call", call_id)["status"] == "finished", "the retry ends")


def test_a_crash_of_the_executor_is_final_until_a_user_retries(cluster, bank, ledger):
    handle = bank.pay.send(str(ledger), "exits")
    assert NOTE in failure_of(handle)
    assert len(ledger.read_text().split()) == 1
    retry(cluster, handle.id)
    assert len(ledger.read_text().split()) == 2


def test_a_crash_of_the_worker_reaches_the_handler(bank, ledger):
    handle = bank.pay.s(str(ledger), "hangs").catch(bank.report).send()
    os.kill(int(until(ledger.read_text, "the call starts")), signal.SIGKILL)
    assert handle.result(timeout=TIMEOUT).startswith("interrupted")
    assert len(ledger.read_text().split()) == 1


def test_only_the_task_itself_requests_retries(bank, ledger, tmp_path):
    assert "ConnectionError" in failure_of(bank.pay.send(str(ledger), "raises"))
    assert bank.pay.options(timeout=TIMEOUT).call(str(tmp_path / "other"), "polls") == 2


def test_it_fails_with_the_executor_that_another_call_ends(bank, ledger, tmp_path):
    handle = bank.pay_slowly.send(str(ledger))
    until(ledger.read_text, "the call starts")
    assert bank.crash_once.options(timeout=TIMEOUT).call(str(tmp_path / "other")) == 2
    assert NOTE in failure_of(handle)
    assert len(ledger.read_text().split()) == 1


def test_a_celery_task_fails_as_if_its_worker_was_lost(devices, ledger):
    with pytest.raises(WorkerLostError, match="at_most_once"):
        devices.configure.delay(str(ledger)).get(TIMEOUT)
    assert ledger.read_text() == "x"


def test_only_the_marked_task_is_protected_in_another_queue(devices, ledger, tmp_path):
    with pytest.raises(WorkerLostError, match="at_most_once"):
        devices.configure.apply_async((str(ledger),), queue="slow").get(TIMEOUT)
    other = tmp_path / "other"
    devices.audit.apply_async((str(other),), queue="celery").get(TIMEOUT)
    assert (ledger.read_text(), other.read_text()) == ("x", "xx")


def stored(cluster):
    """Return each table of a dump of the database, and the logs."""
    places = payload_markers.log_files(cluster.settings.paths.logs)
    for line in cluster.flowctl("db", "dump").splitlines():
        if line.startswith('{"table"'):
            table = json.loads(line)["table"]
            places[table] = ""
        elif line.startswith("["):
            places[table] += line
    return places


def leaks(places):
    return payload_markers.leaks(places, {"the password": MARK})


def test_many_small_arguments_of_a_celery_task_stay_hidden(cluster, devices):
    keys = {f"key{number}": "x" * 20_000 for number in range(60)}
    result = devices.count_keys.apply_async(kwargs=keys, kwargsrepr="{keys}")
    assert result.get(TIMEOUT) == len(keys)

    assert cluster.json("show", "call", result.id.replace("-", ""))["input"] == "() {keys}"


def test_texts_in_the_headers_of_a_celery_task_hide_its_arguments(cluster, devices):
    def censor(headers, **_):
        headers["kwargsrepr"] = "{by a signal}"

    keys = {"pin": "4711-0815"}
    by_option = devices.count_keys.apply_async(kwargs=keys, headers={"kwargsrepr": "{by option}"})
    before_task_publish.connect(censor)
    try:
        by_signal = devices.count_keys.delay(**keys)
    finally:
        before_task_publish.disconnect(censor)
    plain = devices.count_keys.apply_async(kwargs=keys, headers={"tenant": "a"})

    results = (by_option, by_signal, plain)
    assert [result.get(TIMEOUT) for result in results] == [1, 1, 1]
    *hidden, shown = (
        cluster.json("show", "call", result.id.replace("-", ""))["input"] for result in results
    )
    assert hidden == ["() {by option}", "() {by a signal}"]
    assert "4711-0815" in str(shown)


def test_arguments_of_celery_tasks_stay_hidden(cluster, devices):
    hidden = {"kwargs": {"password": MARK}, "kwargsrepr": "{'password': '...'}"}
    devices.connect.apply_async(("a",), **hidden).get(TIMEOUT)
    devices.connect.apply_async(
        ("a",), {"password": "x"}, kwargsrepr=hidden["kwargsrepr"], serializer="pickle"
    ).get(TIMEOUT)
    later = devices.connect.signature(**hidden)
    assert (devices.name_host.s() | later).delay().get(TIMEOUT) == len(MARK)
    with pytest.raises(WorkerLostError):
        (devices.name_host.s() | devices.reset.s(MARK)).delay().get(TIMEOUT)
    shown = devices.connect.delay("public", MARK)
    shown.get(TIMEOUT)

    calls = cluster.json("ls", "calls", "-n", "devices")["items"]
    inputs = [cluster.json("show", "call", call["id"]).get("input") for call in calls]
    assert inputs.count("('a',) {'password': '...'}") == 2
    assert "(hidden)" in inputs
    assert "public" in str(inputs)
    dead_letter = ["the password in parked_message"]
    until(lambda: leaks(stored(cluster)) == dead_letter, "the outbox is empty")


def plant_ended(cluster, bank):
    """Let calls with the mark end in all ways; return a finished and a failed one."""
    finished = bank.log_in.send(MARK)
    failed = bank.log_in.send(MARK, succeeds=False)
    assert "KeyError: '***'" in failure_of(failed)
    failure_of(bank.check.send(MARK))
    failure_of(bank.enrol.send(MARK))
    caught = bank.log_in.s(MARK, succeeds=False).catch(bank.report)
    assert caught.call(timeout=TIMEOUT) == "KeyError None"
    bank.export.send(MARK).result(timeout=TIMEOUT)
    bank.rotate.send(MARK)
    bank.rotate.send(MARK).result(timeout=TIMEOUT)
    canvas = "bank/tasks.log_in | bank/tasks.log_in"  # the second gets a number, which does not fit
    assert "does not fit" in cluster.invoke("call", canvas, json.dumps(MARK)).stderr
    return finished.id, failed.id


def plant_waiting(cluster, bank):
    """Return calls with the mark that are queued, delayed, held and purged; a further one waits in a join."""
    for name in ("paused", "held"):
        cluster.flowctl("pause", "socket", f"bank/tasks.{name}", "--wait")
    login = json.dumps({"user": "ann", "password": MARK})
    cluster.flowctl("send", "bank/tasks.joined", "--arg", f"login={login}")
    until(lambda: cluster.json("ls", "joins")["items"], "the value waits for its partner")
    purged = bank.paused.send(MARK)
    cluster.flowctl("queue", "purge", "bank/tasks.paused", "-y")
    delayed = bank.paused.options(delay="1h").send(MARK)
    return purged.id, delayed.id, bank.paused.send(MARK).id, bank.held.send(MARK).id


def test_a_hidden_input_is_only_in_waiting_messages(cluster, bank):
    finished, failed = plant_ended(cluster, bank)
    waiting = plant_waiting(cluster, bank)
    for call_id in (finished, failed, *waiting):
        assert cluster.json("show", "call", call_id)["input"] == "(hidden)"
    assert "is hidden" in cluster.invoke("replay", finished).stderr

    queues = [queue["name"] for queue in cluster.json("ls", "queues", "-n", "bank")["items"]]
    trash = [queue["name"] for queue in cluster.json("queue", "trash")["items"]]
    names = {
        "network": ["bank"],
        "processor": ["bank/tasks"],
        "socket": ["bank/tasks.log_in", "bank/tasks.held"],
        "queue": [*trash, *(name for name in queues if name.endswith(("dead", "paused", "held")))],
        "call": [finished, failed, *waiting],
        "join": ["bank/tasks.joined"],
        "run": [failed, waiting[-1]],
    }
    shown = payload_markers.try_commands(cluster.env, names)
    for line in (
        "show queue bank.tasks.paused",
        "show join bank/tasks.joined",
        "queue peek bank.tasks.held --full",
    ):
        shown[line] = cluster.flowctl(*line.split())
        assert "(hidden)" in shown[line], line
    with cluster.control() as control:
        message = queued.find(control, QueueName("bank.tasks.paused"), waiting[2])
    assert message.body == b"(hidden)", "in the cockpit"
    assert [leak for leak in leaks(shown) if " in db " not in leak] == []
    api = Api(cluster)
    try:
        paths = payload_markers.route_paths(api, names)
        assert leaks(payload_markers.read_routes(api, "", paths)) == []
    finally:
        api.stop()
    # The failed composition waits for a retry, with the arguments of its steps.
    tables = {leak.split()[-1] for leak in leaks(stored(cluster))}
    assert tables == {"timer", "held_call", "slot", "canvas", "parked_message"}

    cluster.flowctl("errors", "retry", failed)
    until(lambda: cluster.json("show", "call", failed)["output"], "the retry has run")
    assert cluster.json("show", "call", failed)["output"] == "trying ***\n"

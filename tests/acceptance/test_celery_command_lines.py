"""An application runs by the command lines of its launcher, as under one `celery worker`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster
from tests.support.projects import write

PROJECT = {
    "manage.py": """
import sys
from celery.bin.celery import celery
import shop

token = shop.SITE.set("configured")
shop.app.conf.beat_schedule = {
    name: {"task": "shop.note", "schedule": 1, "args": [name]} for name in ("on", "off")
}
try:
    celery(["-A", "shop", *sys.argv[2:]])
finally:
    shop.SITE.reset(token)
""",
    "shop.py": """
import contextvars, os, time
from types import SimpleNamespace
from celery import Celery, beat

SITE = contextvars.ContextVar("site")
SETTINGS = dict(broker_transport="flowctl.celery:Transport", result_backend="flowctl://")
second = Celery("second")
second.conf.update(SETTINGS)
app = Celery("shop")
given = {f"CELERY_{name.upper()}": value for name, value in SETTINGS.items()}
app.config_from_object(SimpleNamespace(CELERY_WORKER_POOL="prefork", **given), namespace="CELERY")

@second.task(bind=True, queue="mail")
def place(self):
    return self.request.delivery_info["routing_key"], os.getpid(), app.conf.worker_pool.__module__

@second.task(queue="mail")
def forward(queue):
    return place.apply_async(queue=queue).id

@app.task
def endless():
    while True:
        time.sleep(0.01)

@app.task
def note(name):
    open(name, "a").close()

class WithOverrides(beat.PersistentScheduler):
    def setup_schedule(self):
        assert SITE.get() == "configured"
        del self.app.conf.beat_schedule["off"]
        super().setup_schedule()
""",
}
SENDER = """
import pytest, shop
from celery.exceptions import SoftTimeLimitExceeded

direct = shop.place.delay().get(timeout=60)
sent = shop.app.AsyncResult(shop.forward.delay("bulk").get(timeout=60)).get(timeout=60)
assert (direct[0], sent[0]) == ("mail", "bulk")
assert direct[1:] == sent[1:] == [direct[1], "celery.concurrency.thread"]
with pytest.raises(SoftTimeLimitExceeded):
    shop.endless.delay().get(timeout=60)
with pytest.raises(Exception, match='queue "other" is not applied'):
    shop.place.apply_async(queue="other")
queues = [q["name"] for own in shop.app.control.inspect().active_queues().values() for q in own]
assert {"celery", "mail", "bulk"} <= set(queues)
assert [name.partition("@")[0] for name in shop.app.control.inspect().ping()] == ["celery"]
"""
COUNTING = """
import shop

for queue in ("mail", "bulk", "bulk"):
    shop.place.apply_async(queue=queue)
channel = shop.app.connection().default_channel
assert channel.queue_purge("bulk") == 2
assert channel.queue_declare("mail", passive=True).message_count == 1
"""
WORKER = "python manage.py celery worker -Q celery,mail,bulk -P threads -c 3 --soft-time-limit 2"
BEAT = "python manage.py celery beat -S shop:WithOverrides --max-interval 1"


def test_the_queues_of_a_worker_share_one_process(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(write(tmp_path / "project", PROJECT))
    cluster = start_cluster(request, home=tmp_path / "home")

    def send(code: str) -> None:
        subprocess.run([sys.executable, "-c", code], env=cluster.env, check=True)

    messages = cluster.invoke("apply", "--celery", WORKER, "--celery", BEAT, "--wait").stderr
    first_warning = messages.partition("warning: ")[2]
    assert first_warning.startswith("unlike in Celery, a task runs again after a crash")
    processors = cluster.json("ls", "processors")["items"]
    assert {row["name"]: row["concurrency"] for row in processors} == {
        "celery": 3,
        "celery-beat": 1,
    }
    send(SENDER)

    def last_runs() -> dict[str, str | None]:
        return {row["socket"]: row["last"] for row in cluster.json("ls", "schedules")["items"]}

    until(lambda: Path("on").exists() and last_runs().get("celery-beat.check:on"), "a listed run")
    assert "celery-beat.check:off" not in last_runs()
    assert not Path("off").exists()
    assert "track: errors" in cluster.flowctl("export")
    cluster.flowctl("stop", "processor", "celery", "--wait")
    assert "sends fail" not in cluster.invoke("rename", "processor", "celery", "all").stderr
    send(COUNTING)
    assert "worker" not in cluster.flowctl("ls", "tasks", "-o", "json")

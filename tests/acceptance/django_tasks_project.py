"""A project with `django.tasks`, and a program that checks them as a sender; PACKAGE is django.tasks or its backport."""

SETTINGS = """
INSTALLED_APPS = ["orders"]
TASKS = {"default": {"BACKEND": "flowctl.django.TaskBackend", "QUEUES": ["default", "mail"]}}
DATABASES = {"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "CONN_MAX_AGE": None, "OPTIONS": {"dsn": "DSN"},
}}
"""
TASKS = """
import asyncio, os, signal, time
from pathlib import Path
from django.db import connection, transaction
from PACKAGE import task
from PACKAGE.signals import task_finished, task_started

seen = []

def note(signal, task_result, **_):
    seen.append([task_result.id, task_result.status, len(task_result.errors)])

task_started.connect(note)
task_finished.connect(note)

class Declined(Exception): ...

@task
def add(x, y=0, *more):
    return x + y + sum(more)

@task
def signals_of(result_id):
    return [rest for id_, *rest in seen if id_ == result_id]

@task(takes_context=True, queue_name="mail", priority=10)
async def mail(context, to):
    await asyncio.sleep(0)
    result = context.task_result
    return [result.id, result.task.priority, result.args, (await add.aenqueue(1, 1)).id]

@task
def decline(file):
    Path(file).write_text(add.enqueue(20, y=22).id)
    raise Declined("no money")

@task(takes_context=True)
def flaky(context):
    if context.attempt == 1:
        raise Declined("not yet")
    if context.attempt == 2:
        os.kill(os.getpid(), signal.SIGKILL)
    return context.attempt

@task
def commit_and_die(file):
    with transaction.atomic():
        transaction.on_commit(lambda: Path(file).write_text(add.enqueue(3, 4).id))
    os.kill(os.getpid(), signal.SIGKILL)

@task
def hold(file):
    while not os.path.exists(file):
        time.sleep(0.02)

@task
def await_mail():
    result = mail.enqueue("ann")
    while not result.is_finished:
        time.sleep(0.02)
        result.refresh()
    return result.return_value[2]

@task
def echo(value):
    return value

@task
def session():
    with connection.cursor() as cursor:
        cursor.execute("select pg_backend_pid()")
        return cursor.fetchone()[0]

@task
def unsendable():
    return object()
"""
HIDDEN = """
from PACKAGE import task

@task
def late(x):
    return -x
"""
RECIPE = """
network: shop
source: {path: ., django: shop.settings}
processors:
  default:
    concurrency: 1
    sockets:
      orders.tasks.flaky: {retry: {max: 2, backoff: 0.01}}
  mail: {concurrency: 2, calls_per_executor: 2}
"""
SENDER = """
import asyncio, os, sys, time
from datetime import timedelta
from pathlib import Path
from unittest import TestCase

sys.path.append(sys.argv[1])
os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
import django
django.setup()
from django.utils import timezone
from PACKAGE import default_task_backend as backend
from PACKAGE.exceptions import TaskResultDoesNotExist, TaskResultMismatch
from PACKAGE.signals import task_enqueued
from flowctl import Flow
from orders.hidden import late
from orders.tasks import *

folder, case = Path(sys.argv[2]), TestCase()
equal, raises = case.assertEqual, case.assertRaises

def wait(result, *statuses):
    while result.status not in (statuses or ("SUCCESSFUL", "FAILED")):
        time.sleep(0.02)
        result.refresh()
    return result

def value(result):
    equal(wait(result).errors, [])
    return result.return_value

# Arguments, times, workers and signals
enqueued = []
task_enqueued.connect(lambda task_result, **_: enqueued.append(task_result), weak=False)
first = add.enqueue(1, 2, 3)
equal((enqueued, first.status, first.attempts), ([first], "READY", 0))
equal(value(first), 6)
equal(add.get_result(first.id), first)
equal((first.args, first.kwargs, first.attempts), ([1, 2, 3], {}, 1))
assert first.enqueued_at <= first.started_at <= first.finished_at <= timezone.now(), first
equal(value(signals_of.enqueue(first.id)), [["RUNNING", 0], ["SUCCESSFUL", 0]])
raises(TaskResultMismatch, echo.get_result, first.id)
for unknown in ("0" * 32, first.id[:20], "", 7):
    raises(TaskResultDoesNotExist, backend.get_result, unknown)
raises(TypeError, add.enqueue, object())

# Coroutines, queues, tasks of tasks, and those that discovery has not seen
sent = asyncio.run(mail.aenqueue("bob"))
equal(value(sent)[:3], [sent.id, 10, ["bob"]])
equal(value(add.get_result(sent.return_value[3])), 2)
equal(value(await_mail.enqueue()), ["ann"])
equal(value(add.using(queue_name="mail").enqueue(x=4)), 4)
equal(value(late.enqueue(5)), -5)
large = echo.enqueue("x" * 2_000_000)
assert value(large) == echo.get_result(large.id).args[0] == "x" * 2_000_000

# Failures and attempts
failed = wait(decline.enqueue(str(folder / "child")))
(error,) = failed.errors
equal((failed.status, error.exception_class, failed.attempts), ("FAILED", Declined, 1))
assert error.traceback.endswith("Declined: no money\\n"), error
equal(value(signals_of.enqueue(failed.id)), [["RUNNING", 0], ["FAILED", 1]])
child = add.get_result((folder / "child").read_text())
equal((child.args, child.kwargs, value(child)), ([20], {"y": 22}, 42))
equal(wait(unsendable.enqueue()).errors[0].exception_class, TypeError)
equal(wait(commit_and_die.enqueue(str(folder / "committed"))).status, "FAILED")
equal(value(add.get_result((folder / "committed").read_text())), 7)
again = wait(flaky.enqueue())
equal((again.return_value, again.attempts), (3, 3))
equal([error.exception_class.__name__ for error in again.errors], ["Declined", "CallFailed"])

# Waiting: priorities, deferring, cancelling
held = wait(hold.enqueue(str(folder / "go")), "RUNNING")
equal(hold.get_result(held.id).args, [str(folder / "go")])
low, high = (add.using(priority=number).enqueue(number) for number in (-5, 5))
equal(add.get_result(high.id), high)
soon = add.using(run_after=timezone.now() + timedelta(seconds=1)).enqueue(1)
never = add.using(run_after=timezone.now() + timedelta(days=9)).enqueue(1)
equal(add.get_result(never.id), never)
with Flow("shop") as flow:
    flow.handle(never.id).cancel()
    equal(wait(never).status, "FAILED")
    (folder / "go").touch()
    assert wait(high).started_at < wait(low).started_at
    assert wait(soon).started_at >= soon.task.run_after
    plain = flow["default.orders-tasks-add"].send({"x": 3, "y": 4})
    equal((plain.result(), add.get_result(plain.id).kwargs), (7, {"x": 3, "y": 4}))
print(first.id, sent.id)
"""


def files(package: str, database: str) -> dict[str, str]:
    """Return the files of the project by their paths; `database` is a URL."""
    texts = {
        "shop/settings.py": SETTINGS.replace("DSN", database),
        "orders/__init__.py": "",
        "orders/tasks.py": TASKS,
        "orders/hidden.py": HIDDEN,
        "shop.yaml": RECIPE,
        "sender.py": SENDER,
    }
    return {name: text.replace("PACKAGE", package) for name, text in texts.items()}

"""Sends the cases to the application `observed`; with `results`, it then notes their states.

A *case* is a function that sends tasks and waits for their end. Its name labels their notes.
"""

import datetime
import json
import socket
import sys
import time
import uuid
from collections.abc import Callable
from typing import Any

import observed as tasks
from celery import chord, group
from celery.canvas import StampingVisitor
from celery.worker.control import Panel
from observed import FOLDER, NOTES, app, note, properties

from flowctl.portable.celery.support import effect_of
from flowctl.portable.celery.support_worker import COMMANDS, Refusal

TIMEOUT = 120
WORKER = f"celery@{socket.gethostname()}"
PAST = datetime.datetime(2020, 1, 2, 3, 4, tzinfo=datetime.UTC)
OPTIONS = json.loads((FOLDER / "options.json").read_text())


def notes() -> list[dict[str, Any]]:
    return [json.loads(line) for line in NOTES.read_text().split("\n")[:-1]]


def until(condition: Callable[[], Any], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, what
        time.sleep(0.05)


def seen(result: Any, kind: str = "task_postrun", count: int = 1) -> Any:
    """Wait until a task has notes of a kind."""
    start = json.dumps({"kind": kind, "id": result.id})[:-1]
    until(lambda: NOTES.read_text().count(start) >= count, f"{kind} of {result.id}")
    return result


def ready(result: Any) -> None:
    until(result.ready, f"the end of {result.id}")


def fails_unsent(result: Any) -> None:
    """Wait for the failure of a task that is never sent."""
    note("unsent", result.id, {"sender": "last"})
    ready(result)


def with_errback(signature: Any, **options: Any) -> None:
    """Send a task that fails, and wait for its errback."""

    def count() -> int:
        return sum(n["kind"] == "task_postrun" and n["task"] == "errback" for n in notes())

    before = count()
    errbacks = [tasks.inline_errback.s(), tasks.errback.si()]
    seen(signature.apply_async(link_error=errbacks, **options), "task_failure")
    until(lambda: count() > before, "the errback has run")


def options() -> None:
    link = tasks.second.s()
    linked = link.freeze()
    tasks.first.apply_async(**OPTIONS, link=link, link_error=tasks.errback.s())
    seen(linked)


def stamps() -> None:
    class Visitor(StampingVisitor):
        def on_signature(self, _signature: Any, **_: Any) -> dict[str, Any]:
            return {"order": 7}

    signature = tasks.first.s()
    signature.stamp(Visitor())
    seen(signature.delay())


def child() -> None:
    result = tasks.spawn.apply_async(priority=3)
    ready(result)
    seen(result.children[0])


def failed_chord() -> None:
    fails_unsent(chord([tasks.first.s(), tasks.fail.s()])(tasks.last.s()))


def terminate() -> None:
    result = seen(tasks.hold.delay("never"), "before_start")
    seen(result, "Request.on_accepted").revoke(terminate=True)
    seen(result, "task_revoked")


def broadcast(command: str, **arguments: Any) -> Any:
    return app.control.broadcast(command, arguments, [WORKER], reply=True, timeout=TIMEOUT)


def reply_with(text: str, command: str, arguments: dict[str, Any]) -> Any:
    """Repeat a command until its reply contains a text."""
    replies = []

    def has_text() -> bool:
        replies.append(broadcast(command, **arguments)[0][WORKER])
        return text in str(replies[-1])

    until(has_text, f"{command} lists {text}")
    return replies[-1]


def commands() -> None:
    """Send each command that is not refused, while tasks run, wait and are delayed."""
    held = [tasks.hold.delay("go") for _ in range(app.conf.worker_concurrency)]
    for result in held:
        seen(result, "before_start")
    waiting = tasks.first.delay(1, size=2)
    delayed = tasks.second.apply_async((3,), countdown=3600)
    until(lambda: broadcast("scheduled")[0][WORKER], "the delayed task is listed")
    until(lambda: len(broadcast("active")[0][WORKER]) == len(held), "the running tasks are listed")
    unknown = str(uuid.uuid4())
    arguments = {
        "query_task": {"ids": [held[0].id, waiting.id]},
        "revoke": {"task_id": unknown},
        "terminate": {"signal": "TERM", "task_id": unknown},
        "refresh": {"head": uuid.UUID(int=1)},
    }
    for name in Panel.data:
        if not isinstance(effect_of(name, COMMANDS), Refusal):
            # A waiting task is not listed while it moves between its queue and a worker.
            listed = waiting.id if name.endswith(("reserved", "query_task")) else ""
            note(name, "command", {"reply": reply_with(listed, name, arguments.get(name, {}))})
    for pattern in ("^.+@", "^nobody"):
        inspect = app.control.inspect(pattern=pattern, matcher="pcre", limit=1, timeout=2)
        note("pattern", "command", {"replies": len(inspect.ping() or ())})
    (FOLDER / "go").touch()
    seen(waiting)
    delayed.revoke()
    ready(delayed)


CASES: dict[str, Callable[[], Any]] = {
    "success": lambda: seen(tasks.first.delay(1, "é", count=[2.5, None])),
    "options": options,
    "stamps": stamps,
    "send_task": lambda: seen(app.send_task("first", (1,))),
    "eta": lambda: seen(tasks.first.apply_async(eta=PAST)),
    "countdown": lambda: seen(tasks.first.apply_async(countdown=0.1)),
    "expires": lambda: seen(
        tasks.first.apply_async(headers={"expires": PAST.isoformat()}), "task_revoked"
    ),
    "ignore_result": lambda: seen(tasks.first.apply_async(ignore_result=True)),
    "ignored_failure": lambda: seen(tasks.fail.apply_async(ignore_result=True)),
    "failure": lambda: with_errback(tasks.fail.s()),
    "throws": lambda: seen(tasks.fail_as_expected.delay()),
    "retry": lambda: seen(tasks.retry_once.delay(), count=2),
    "autoretry": lambda: seen(tasks.retry_in_vain.delay(), count=2),
    "Ignore": lambda: seen(tasks.ignore.delay()),
    "Reject": lambda: seen(tasks.reject.delay(False)),
    "requeue": lambda: seen(tasks.reject.delay(True), count=2),
    "EncodeError": lambda: seen(tasks.return_unserializable.delay()),
    "broken_on_success": lambda: seen(tasks.break_hook.delay(False)),
    "internal_error": lambda: seen(tasks.break_hook.delay(True)),
    "unknown_task": lambda: ready(app.send_task("missing")),
    "ContentDisallowed": lambda: seen(
        tasks.first.apply_async(serializer="unlisted"), "task_rejected"
    ),
    "logging": lambda: seen(tasks.speak.delay()),
    "child": child,
    "replace": lambda: seen(tasks.replace.delay(), count=2),
    "chain": lambda: seen((tasks.first.s(1) | tasks.second.s()).delay()),
    "failed_chain": lambda: fails_unsent((tasks.fail.s() | tasks.last.s()).delay()),
    "group": lambda: [*map(seen, group(tasks.first.s(), tasks.second.s()).delay().results)],
    "chord": lambda: seen(chord([tasks.first.s(1)])(tasks.last.s())),
    "failed_chord": failed_chord,
    "broadcast": lambda: seen(tasks.broadcast.delay()),
    "commands": commands,
}
OF_PREFORK: dict[str, Callable[[], Any]] = {
    "soft_time_limit": lambda: seen(tasks.hold.apply_async(("never",), soft_time_limit=1)),
    "time_limit": lambda: with_errback(tasks.hold.s("never"), time_limit=1),
    "terminate": terminate,
    "killed": lambda: with_errback(tasks.die.s()),
    "database": lambda: seen(tasks.shares_session.delay()),
}
OF_SOLO = ("success", "eta", "countdown", "retry", "logging", "chain")
"""Its worker answers no command while a task runs, and stores no results."""
BY_POOL = {
    "prefork": CASES | OF_PREFORK,
    "threads": CASES,
    "solo": {name: CASES[name] for name in OF_SOLO} | {"ignored_failure": CASES["failure"]},
}


def send_cases() -> None:
    until(lambda: '"worker_ready"' in NOTES.read_text(), "the worker is ready")
    for name, case in BY_POOL[app.conf.worker_pool].items():
        note("case", None, {"name": name})
        case()


def note_results() -> None:
    sent = (line["id"] for line in notes() if line["kind"] in ("before_task_publish", "unsent"))
    for task_id in dict.fromkeys(sent):
        fields = properties(app.AsyncResult(task_id))
        fields["traceback"] = (fields["traceback"] or "").strip().rpartition("\n")[2]
        others = ("backend", "graph", "info", "status", "supports_native_join")
        note("result", task_id, {name: fields[name] for name in fields.keys() - others})


if __name__ == "__main__":
    NOTES.touch()
    note_results() if sys.argv[1:] == ["results"] else send_cases()

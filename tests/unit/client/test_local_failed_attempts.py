"""Attempts that fail in a local flow: their sends, and the warnings that a test gets."""

import json
import subprocess
import sys
import warnings
from pathlib import Path

import pytest

from flowctl import App, Context, Retry
from flowctl.client.local_flow import LocalFlow
from flowctl.output.render.calls.callpage import call_lines
from flowctl.services.calls import queued

app = App("attempts")
DJANGO = """
import json
from functools import partial
from flowctl import App, Context, LocalFlow

app = App("blog")

def on_commit(function):
    import django.conf, django.db.transaction  # only now
    if not django.conf.settings.configured:
        default = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
        django.conf.settings.configure(DATABASES={"default": default})
    with django.db.transaction.atomic():
        django.db.transaction.on_commit(function)

@app.task
def index(name: str) -> str:
    return name

@app.task(retry=1, context=True)
def load(context: Context) -> None:
    index.send(f"attempt {context.attempt}")
    if context.attempt == 1:
        on_commit(partial(index.send, "committed"))
        raise ConnectionError

def main():
    with LocalFlow() as flow:
        load.call()
        on_commit(load.send)  # the sends of that call are not those of the callback
        flow.advance("1h")
        print(json.dumps(flow.results(index)))
"""


@app.task
def note(number: int) -> None:
    pass


@app.task(retry=1, context=True)
def flaky(context: Context, polls: bool = False) -> None:
    note.send_many(range(3))
    if context.attempt == 1:
        raise Retry() if polls else KeyError("tea")


@app.task
def unsendable() -> None:
    note.send(1)
    return object()


@app.task
def keyed(numbers: list[int]) -> None:
    for number in numbers:
        note.options(key="k").send(number)


def test_the_repeat_of_a_key_is_a_dropped_send() -> None:
    with LocalFlow():
        keyed.call([1, 1])
        later = keyed.send([1])
        assert [sends.reason for sends in later.dropped_sends] == [
            "a call with the same key exists"
        ]


@pytest.mark.slow
def test_sends_of_on_commit_leave_although_the_attempt_fails(tmp_path: Path) -> None:
    (tmp_path / "blog.py").write_text(DJANGO)
    command = [sys.executable, "-c", "import blog; blog.main()"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == ["committed", "attempt 2"] * 2


def test_the_record_keeps_the_dropped_sends_of_an_earlier_attempt() -> None:
    with LocalFlow() as flow:
        handle = flaky.send()
        handle.result()
        assert len(flow.sent(note)) == 3
        (dropped,) = handle.dropped_sends
        assert (dropped.attempt, dropped.count, dropped.is_exact) == (1, 3, True)
        page = call_lines(queued.records(flow._control, handle.call))
    text = "  attempt 1: 3 sends dropped, because the attempt failed (KeyError)"
    assert text in [line.text for line in page]


def test_a_result_that_cannot_be_sent_drops_the_sends() -> None:
    with LocalFlow() as flow:
        assert [dropped.count for dropped in unsendable.send().dropped_sends] == [1]
        assert len(flow.failures()) == 1


def test_a_retry_that_the_test_has_not_seen_causes_a_warning() -> None:
    with pytest.warns(UserWarning, match="tasks.flaky raised KeyError: 'tea'"), LocalFlow():
        flaky.send()


def test_that_warning_fails_no_test() -> None:
    with warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter("error")
        with LocalFlow():
            flaky.send()
    assert len(shown) == 1


def test_a_retry_that_is_inspected_or_requested_causes_none() -> None:
    with warnings.catch_warnings(record=True) as shown, LocalFlow():
        assert flaky.send().status == "retrying"
        flaky.send(polls=True)
    assert shown == []


def test_ignored_settings_are_named_once(tmp_path: Path) -> None:
    recipe = tmp_path / "recipe.yaml"
    recipe.write_text(
        "network: n\nprocessors:\n  limited: {source: {code: 'def f(x): ...'}, rate: 1/s,"
        " memory: 1G, sockets: {f: {rate: 1/m}}}"
    )
    with warnings.catch_warnings(record=True) as shown:
        for _ in range(2):
            with LocalFlow() as flow:
                flow.load(recipe)
                flow.send("limited.f", 1)
    assert [str(warning.message) for warning in shown] == [
        "the `memory` of processor limited is not enforced in local runs",
    ]

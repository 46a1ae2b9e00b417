"""A plug passes None, and every other false value, as a chain does."""

from typing import Any

import pytest

from flowctl import App, LocalFlow

app = App("nothing")
strict = App("strict")


@app.task
def choose(value: Any) -> Any:
    return value


@app.task
def export(limit: Any = 10) -> Any:
    return limit


@app.task
def ignore(_=None, limit: int | None = 10) -> int | None:
    return limit


@app.task
def clean_up() -> None:
    pass


@app.task
def report(days: int = 30) -> int:
    return days


@app.task
def count(limit: int | None = 10) -> int | None:
    return limit


app.plug(choose, export)
app.plug(choose, ignore)
app.plug(clean_up, report)
app.plug(clean_up, count, none_as_default=True)


@strict.task
def quota() -> int | None:
    return None


@strict.task
def fetch(limit: int = 10) -> int:
    return limit


strict.plug(quota, fetch)

PLAIN = """
version: 1
network: plain
processors:
  begin:
    source: {code: "def choose(): return None"}
    sockets: {choose: {}}
  end:
    source: {code: "def export(context, limit=10): return [limit]"}
    sockets: {export: {}}
plugs: [begin.choose -> end.export]
"""


def test_false_values_arrive_in_place_of_the_default():
    values = [None, 0, False, "", [], {}]
    with LocalFlow() as local:
        for value in values:
            choose.call(value)

        assert repr(local.results(export)) == repr(values)
        assert local.results(ignore) == [10] * len(values)
        assert (choose.s(None) | export).call() is None
        assert export.call() == 10


def test_a_plug_that_only_starts_its_target_leaves_the_defaults():
    with LocalFlow() as local:
        clean_up.call()
        assert (local.results(report), local.results(count)) == ([30], [10])


@pytest.mark.filterwarnings("ignore")
def test_a_none_that_the_target_cannot_take_fails_its_call():
    with LocalFlow() as local:
        quota.call()
        (failed,) = local.failures()
        assert failed.failure.message == "limit: expected int, got None"


def test_a_plain_function_gets_the_none_of_a_plug_but_not_that_of_a_send(tmp_path):
    recipe = tmp_path / "plain.yaml"
    recipe.write_text(PLAIN)
    with LocalFlow() as local:
        local.load(recipe)
        local.send("plain/begin.choose")
        local.send("plain/end.export")
        assert local.results("plain/end.export") == [[None], [10]]

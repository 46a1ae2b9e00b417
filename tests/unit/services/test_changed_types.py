"""`plan` warns when the values of open runs no longer fit the parameters of a task."""

import importlib
import sys
from types import SimpleNamespace

import pytest

from flowctl import LocalFlow, parallel
from flowctl.services.networks import changed_types, python_flows, recipes

SOURCE = """
from dataclasses import dataclass
from flowctl import App, Approved, Composition, Failure, parallel

app = App("docs")

@dataclass
class Page:
    text: str

review = app.approval("review", Page)
signed = app.approval("signed", Page, with_approver=True)

@app.task
def read(name: str) -> Page: return Page(name)

@app.task
def store(page: Page, shelf: int = 0) -> int: return shelf

@app.task
def bind(pages: list[Page]) -> int: return len(pages)

@app.task
def pair(both: tuple[int, Page]) -> int: return 2

@app.task
def archive(approved: Approved[Page]) -> int: return 1

@app.task
def undo(failure: Failure | None, batch: str) -> None: ...

@app.task
def collect(name: str) -> Composition[list[Page]]:
    return parallel([read.s(name), review.s(Page("last"))])

app.plug(signed, archive, delay="1h")
app.plug(collect, bind)
"""
NEW_FIELD = "    text: str\n", "    text: str\n    number: int\n"


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Import a version of the app; each has its own module."""
    monkeypatch.syspath_prepend(tmp_path)
    names = []

    def load(old="", new=""):
        assert old in SOURCE
        names.append(f"typed_docs_{len(names)}")
        (tmp_path / f"{names[-1]}.py").write_text(SOURCE.replace(old, new))
        importlib.invalidate_caches()
        return importlib.import_module(names[-1])

    yield load
    for name in names:
        del sys.modules[name]


@pytest.fixture
def docs(load):
    return load()


@pytest.fixture
def flow(docs):
    with LocalFlow() as opened:
        opened.load(docs.app)
        yield opened


@pytest.fixture
def warnings(flow, load):
    def warnings(old, new):
        planned = recipes.plan(flow._control, python_flows.recipe(load(old, new).app))
        return [text for text in planned.warnings if "run" in text and "open" in text]

    return warnings


@pytest.mark.slow
def test_the_arguments_of_later_steps_and_of_handlers(docs, warnings):
    body = docs.review.s(docs.Page("a")).then(docs.store, shelf=3)
    run = body.always(docs.undo, "b1").send().id[:12]
    (warning,) = warnings("shelf: int = 0", "shelf: str = ''")
    assert warning.startswith(
        f"tasks.store no longer fits the values of 1 open run: {run} (shelf: 3"
    )
    (warning,) = warnings("batch: str", "batch_id: str")
    assert warning.startswith("tasks.undo no longer fits")
    (warning,) = warnings("batch: str", "batch: str, force: bool")
    assert "force" in warning
    assert not warnings("batch: str", "batch: str | int, force: bool = False")


@pytest.mark.slow
def test_steps_that_have_ended_do_not_count(docs, warnings):
    (docs.read.s("a") | docs.review).send()
    assert not warnings("read(name: str)", "read(name: int)")


@pytest.mark.slow
def test_a_result_in_a_list_is_checked_at_its_place(docs, warnings):
    waiting = docs.review.s(docs.Page("a"))
    (parallel(docs.bind.s([]), waiting) | docs.pair).send()
    assert not warnings("tuple[int, Page]", "tuple[float, Page]")
    (warning,) = warnings("tuple[int, Page]", "tuple[str, Page]")
    assert '(both: 0 is not of type "string")' in warning


def test_a_result_that_a_guard_holds(docs, warnings, flow):
    later = docs.undo.options(delay="1h")
    (docs.read.s("a").always(later, "b1") | docs.store).send()
    (warning,) = warnings(*NEW_FIELD)
    assert warning.startswith("tasks.store no longer fits")


def test_values_are_followed_out_of_their_composition(docs, warnings):
    plugged = docs.collect.send("a").id[:12]
    nested = (docs.collect.s("b") | docs.bind).send().id[:12]
    (warning,) = warnings(*NEW_FIELD)
    assert warning.startswith("tasks.bind no longer fits the values of 2 open runs")
    assert plugged in warning
    assert nested in warning


def test_a_value_at_an_approval_with_a_plug(docs, warnings, flow):
    flow.send("approvals.signed", {"text": "a"})
    assert not warnings(NEW_FIELD[0], "    text: str\n    number: int = 0\n")
    (warning,) = warnings(*NEW_FIELD)
    assert warning.startswith("tasks.archive no longer fits")
    assert '"number" is a required property' in warning


def test_an_account_with_hidden_payloads_learns_only_the_runs(docs, warnings, flow, monkeypatch):
    run = docs.review.s(docs.Page("a")).then(docs.store, shelf=31337).send().id[:12]
    account = SimpleNamespace(hides_payloads=True)
    monkeypatch.setattr(flow._control.store.accounts, "current", lambda: account)
    (warning,) = warnings("shelf: int = 0", "shelf: str = ''")
    assert f"{run}; its parameters change" in warning
    assert "31337" not in warning
    assert not warnings("return shelf", "return shelf + 1")


def test_a_plan_says_when_it_has_not_read_all_values(docs, warnings, monkeypatch):
    monkeypatch.setattr(changed_types, "MOST_VALUES", 1)
    for name in "ab":
        docs.collect.send(name)
    assert "too many runs are open" in warnings(*NEW_FIELD)[-1]


@pytest.mark.slow
def test_queued_messages(docs, warnings):
    delayed = docs.store.options(delay="1h").send(docs.Page("a"), shelf=3).id[:12]
    step = docs.read.s("b").then(docs.store.options(delay="1h"), shelf=4).send().id[:12]
    assert not warnings("shelf: int = 0", "shelf: float = 0")
    (warning,) = warnings(*NEW_FIELD)
    assert warning.startswith("tasks.store no longer fits the values of 2 open runs")
    assert delayed in warning
    assert step in warning


def test_messages_behind_a_plug(docs, warnings, flow):
    flow.send("approvals.signed", {"text": "a"})
    flow.approvals(docs.signed)[0].approve()
    assert not warnings(NEW_FIELD[0], "    text: str\n    number: int = 0\n")
    (warning,) = warnings(*NEW_FIELD)
    assert warning.startswith("tasks.archive no longer fits")

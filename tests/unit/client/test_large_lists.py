"""A large list of results reaches the next step, the plugs of its task and the caller."""

from collections.abc import Iterator

import pytest
from pydantic import BaseModel

from flowctl import App, Composition, LocalFlow
from flowctl.state.calls import canvas_lists

app = App("lists")


class Page(BaseModel):
    text: str
    note: str = ""


@app.task
def fetch(size: int) -> Page:
    if size < 0:
        raise ValueError("no such page")
    return Page(text="x" * size)


@app.task
def measure(pages: list[Page]) -> list[int]:
    assert all(page.model_fields_set == {"text"} for page in pages)
    return [len(page.text) for page in pages]


@app.task
def chapter(sizes: list[int]) -> Composition[list[Page]]:
    return fetch.map(sizes)


@app.task
def book(chapters: list[list[int]]) -> Composition[list[list[Page]]]:
    return chapter.map(chapters)


@app.task
def index(chapters: list[list[Page]]) -> list[list[int]]:
    return [measure(pages) for pages in chapters]


app.plug(book, index)


@pytest.fixture
def flow(monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalFlow]:
    """Lists are large from 5,000 bytes, and their results share 20,000."""
    monkeypatch.setattr(canvas_lists, "LARGE_LIST", 5_000)
    monkeypatch.setattr(canvas_lists, "MOST_COPIED", 20_000)
    with LocalFlow() as opened:
        opened.load(app)
        yield opened


def stored_sizes(flow: LocalFlow) -> list[int]:
    """Return the kilobytes of each stored value."""
    return sorted(value.size // 1000 for value in flow._session.control.store.values.list_values())


@pytest.mark.parametrize(
    ("sizes", "stored"),
    [([2000, 2000], []), ([3000, 1, 4000], [7]), ([9000, 1], [9]), ([3000, 4000, 9000], [7, 9])],
)
@pytest.mark.slow
def test_the_next_step_gets_the_list(flow: LocalFlow, sizes: list[int], stored: list[int]) -> None:
    assert fetch.map(sizes).then(measure).call() == sizes
    assert stored_sizes(flow) == stored


def test_omitted_results_are_missing_in_a_stored_list(flow: LocalFlow) -> None:
    pages = fetch.map([3000, -1, 4000], on_failure="omit").call()
    assert (measure(pages), stored_sizes(flow)) == ([3000, 4000], [7])
    assert len(flow.failures()) == 1


def test_nested_lists_reach_the_caller_and_the_plugs(flow: LocalFlow) -> None:
    chapters = [[3000, 4000, 9000], [], [3000], [1, 3000], [15_000, 1]]
    handle = book.send(chapters)
    assert index(handle.result()) == chapters
    assert handle.run_result(index) == chapters
    assert stored_sizes(flow) == [6, 7, 9, 15]

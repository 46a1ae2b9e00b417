"""What the library's entries write into a file, they read back equal, or the write fails."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from flowctl.services.editing.library import builtin

HAZARDS = st.text("ab1 '=+-@,;|\t\"\r\n#:.\ufeff\u2028\x85\x1a\0ä", max_size=5)
TEXTS = HAZARDS | st.text(st.characters(codec="utf-8"), max_size=5) | st.just("sep=;")
JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | TEXTS,
    lambda parts: st.lists(parts, max_size=3) | st.dictionaries(TEXTS, parts, max_size=3),
    max_leaves=5,
)


@st.composite
def batches_of_rows(draw: st.DrawFn) -> list[list[dict[str, str]]]:
    names = draw(
        st.lists(st.sampled_from(["id", "name"]) | TEXTS, min_size=1, max_size=3, unique=True)
    )
    row = st.fixed_dictionaries(dict.fromkeys(names, TEXTS))
    return draw(st.lists(st.lists(row, min_size=1, max_size=3), min_size=1, max_size=3))


@cache
def entry(name: str) -> SimpleNamespace:
    """Return the functions of the newest version of an entry."""
    newest = next(entry for entry in builtin() if entry.name == name)
    names: dict[str, Any] = {}
    exec(newest.recipe.processors[0].source.code, names)
    return SimpleNamespace(**names)


@contextmanager
def new_file() -> Iterator[str]:
    # The property is about content, and a sync for each example would take most of the time.
    with tempfile.TemporaryDirectory() as folder, mock.patch("os.fdatasync"):
        yield f"{folder}/values"


@pytest.mark.slow
@settings(max_examples=300, derandomize=True, deadline=None)
@given(batches_of_rows())
@example([[{"phone": "+49 30", "-": "'=1"}], [{"phone": "-5", "-": "'"}]])
def test_csv_returns_the_texts_of_all_accepted_rows(batches: list[list[dict[str, str]]]) -> None:
    files = entry("csv-files")
    with new_file() as path:
        accepted = []
        for number, rows in enumerate(batches):
            try:
                files.write(rows, path, context=SimpleNamespace(call_id=number))
            except ValueError:
                continue
            accepted += rows

        assert list(files.read(path)) == accepted


def test_csv_accepts_ordinary_rows_and_refuses_one_that_reading_would_skip() -> None:
    files = entry("csv-files")
    context = SimpleNamespace(call_id="call")
    rows = [{"name": "=Ann", "phone": "+49 30"}, {"name": "", "phone": "-5"}]
    with new_file() as path:
        files.write(rows, path, context=context)
        with pytest.raises(ValueError, match="row 2 has no value"):
            files.write([rows[0], {"name": "", "phone": None}, rows[1]], path, context=context)

        assert list(files.read(path)) == rows


@pytest.mark.slow
@settings(max_examples=100, derandomize=True, deadline=None)
@given(st.lists(JSON, min_size=1, max_size=3))
def test_json_lines_returns_each_value_with_its_type(values: list[Any]) -> None:
    files = entry("json-lines")
    with new_file() as path:
        for number, value in enumerate(values):
            files.write(value, path, context=SimpleNamespace(call_id=number))

        assert repr(list(files.read(path))) == repr(values)

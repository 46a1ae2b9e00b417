"""Canvases in one line."""

import doctest
import re

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from flowctl.errors import InvalidInput
from flowctl.model.calls.canvas import Funnel, Node, Parallel, Pipeline, Segment, Step
from flowctl.recipe.syntax import expression
from flowctl.recipe.syntax.expression import read, write

steps = st.builds(
    Step,
    socket=st.sampled_from(["a.x", "odd-name.rows", "other/a.x", "class.rows"]),
    args=st.sampled_from(["", "[1]", '["ü",null,[true]]']),
    named=st.sampled_from(["", '{"limit":3}', '{"a":{"b":[-1.5]},"c":false}']),
)


def _larger(inner: st.SearchStrategy[Node]) -> st.SearchStrategy[Node]:
    several = st.lists(inner, max_size=3).map(tuple)
    keep = st.booleans()
    return st.one_of(
        st.builds(Pipeline, steps=several),
        st.builds(Parallel, branches=several, keep=keep),
        st.builds(Funnel, branches=several, final=inner, keep=keep),
        st.builds(Segment, step=inner, size=st.integers(1, 99), keep=keep),
    )


def _chain(*parts: Node) -> Pipeline:
    return Pipeline(steps=parts)


ONE = Step(socket="a.x")


@pytest.mark.slow
@given(st.recursive(steps, _larger, max_leaves=12))
@example(_chain(_chain(ONE, ONE), ONE))
@example(_chain(ONE, _chain(_chain(ONE, ONE), ONE)))
@example(_chain(_chain(_chain(ONE, ONE), ONE), ONE))
@example(_chain(Parallel(branches=(ONE, ONE))))
def test_expressions_round_trip(node: Node) -> None:
    assert read(write(node)) == node


@pytest.mark.parametrize(
    ("text", "same"),
    [
        ("pipeline(a.x, b.y)", "a.x | b.y"),
        ("a.x |\n  [b.y, c.z]", "a.x | [b.y, c.z]"),
        ("funnel(a.x, b.y, final=c.z)", "funnel([a.x, b.y], c.z)"),
        ("chord([a.x], c.z, errors='keep')", 'funnel([a.x], c.z, errors="keep")'),
        ("segment(a.x, size=5)", "segment(a.x, 5)"),
        ("parallel([a.x], errors='stop')", "[a.x]"),
        ("a.x(true, k=None)", "a.x(true, k=null)"),
        (
            "odd-name.in | [other/a.x(-1.5), a.for('b-c.d')]",
            '"odd-name.in" | ["other/a.x"(-1.5), "a.for"("b-c.d")]',
        ),
    ],
)
def test_equivalent_spellings(text: str, same: str) -> None:
    assert write(read(text)) == same


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a", "a is not a socket"),
        ("a.x |", "invalid syntax"),
        ("a.x | 5", "5 is not a socket: write processor.socket, at character 7"),
        ("a.in | odd-name.x | 5", "5 is not a socket: write processor.socket, at character 21"),
        ("a.x(b.y)", "b.y is not a JSON value"),
        ("segment(a.x)", "the size of a chunk"),
        ("segment(a.x, 0)", "the size of a chunk"),
        ("funnel(a.x)", "a funnel needs `final`"),
        ("parallel(a.x, errors='drop')", '"stop" or "keep"'),
        ("parallel(a.x, error='keep')", 'unknown option "error"; use errors'),
        ("pipeline(a.x, errors='keep')", 'unknown option "errors"'),
        ("__import__('os').system('ls')", "is not a socket"),
        ("a.x(**{})", "write each argument as NAME=VALUE"),
        ("a.x(k={1: 2})", "keys in JSON must be text"),
        ("a.x(1e999)", "not JSON"),
        ("a.x + b.y", "is not a socket"),
        ("[" * 300 + "a.x" + "]" * 300, "nested"),
        ("a.x(b'raw')", "not a JSON value"),
        ("a.x | " * 20_000 + "a.x", "too long"),
    ],
)
def test_invalid_canvas_expressions(text: str, expected: str) -> None:
    with pytest.raises(InvalidInput, match=re.escape(expected)):
        read(text)


def test_examples() -> None:
    assert doctest.testmod(expression).failed == 0


def test_an_argument_keeps_all_its_digits() -> None:
    text = 'a.pay(1.123456789012345678901, rates={"low": [-0.10000000000000000001, 1.5]})'
    assert write(read(text)) == text

"""Canvases as they are written in Python."""

from flowctl import Flow, parallel, pipeline
from flowctl.model.calls.canvas import Pipeline


def test_pipe_operators_form_one_pipeline_regardless_of_parentheses() -> None:
    flow = Flow("shop", state="sqlite:////nowhere/state.db")
    a, b, c = flow.a.x, flow.b.y, flow.c.z
    for written in (a | b | c, (a | b) | c, a | (b | c), pipeline(a, b) | c):
        assert repr(written) == "pipeline(a.x, b.y, c.z)"
        assert isinstance(written.node, Pipeline)
        assert len(written.node.steps) == 3
    assert repr(a | parallel(b | c)) == "pipeline(a.x, parallel(pipeline(b.y, c.z)))"

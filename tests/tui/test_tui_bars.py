"""The bars: where room is short, one still sees where one is."""

from flowctl.render.basics.lines import Span
from flowctl.render.basics.tones import Tone
from flowctl.tui.core.background_reads import Link
from flowctl.tui.core.bars import State, bottom, top
from flowctl.tui.core.messages import Notice
from tests.stores import NOON

TRAIL = ("calls", "call cd0c77d3e6d9", "call cd0c77d3e6d9 trace")


def render(width: int) -> str:
    state = State(TRAIL, "all networks", readonly=False, alerts=1, link=Link.CONNECTED)
    found = top(state, width).text
    assert len(found) == width
    return found.partition("! 1 alert")[0]


def test_breadcrumbs_are_shown_as_far_as_they_fit() -> None:
    assert render(100).rstrip() == " flowctl  calls > call cd0c77d3e6d9 > call cd0c77d3e6d9 trace"
    assert render(80) == " flowctl  … > call cd0c77d3e6d9 trace        "
    assert render(62).rstrip() == " flowctl  … > call cd0c77d3e6d9 trace"
    assert render(60).rstrip() == " … > call cd0c77d3e6d9 trace"
    assert render(48).rstrip() == " … > call cd0c77d3e6d9 …"


def test_connection_error_is_shortened_to_its_cause() -> None:
    why = "postgresql://flow@db/flow: connection refused"
    state = State(("queues",), "shop", readonly=False, link=Link.FAILED, age=6.0, why=why)
    assert "queues  postgresql://flow@db/flow: connection refused  " in top(state, 120).text
    assert "queues  connection refused  " in top(state, 80).text


def test_message_is_visible_beside_staged_changes() -> None:
    chips = [
        Span(" parse 2>3 ", Tone.CHIP),
        Span(" "),
        Span(" Enter applies  Esc discards", Tone.DIM),
    ]
    notice = Notice(NOON, "no bottleneck in shop", Tone.GOOD, "")
    assert bottom(chips, None, [], 80).text == "  parse 2>3   Enter applies  Esc discards"
    assert bottom(chips, notice, [], 80).text == "  parse 2>3   no bottleneck in shop"
    assert len(bottom(chips, notice, [], 20).text) == 20


def test_message_leaves_room_for_key_hints_and_puts_the_cause_first() -> None:
    keys = [("Enter", "open"), ("d", "describe"), ("?", "all keys")]
    found = bottom([], Notice(NOON, "shop/parse paused"), keys, 60).text
    assert found.startswith(" shop/parse paused   ")
    assert found.rstrip().endswith("Enter open  d describe  ? all keys")
    assert len(found) == 60
    long = Notice(NOON, "not done: postgresql://flow@db.example.org/flow: Connection refused")
    assert bottom([], long, [], 60).text == " not done: Connection refused"

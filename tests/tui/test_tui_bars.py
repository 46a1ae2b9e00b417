"""The header and the bottom line: they stay useful where room is short."""

from dataclasses import replace

import pytest

from flowctl.model.networks.words import OF_APPS
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core import header, keymap
from flowctl.tui.core.background_reads import Link
from flowctl.tui.core.bars import bottom, hints, message_lines
from flowctl.tui.core.header import State, Tab
from flowctl.tui.core.messages import Notice
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.registry import registry
from tests.support.stores import NOON

NAMES = "More Overview Networks Graph Queues Processors Hosts Logs Events Calls".split()  # noqa: SIM905
STATE = State(
    trail=("calls", "call cd0c77d3e6d9", "call cd0c77d3e6d9 trace"),
    network="",
    link=Link.CONNECTED,
    problems=2,
    tabs=[Tab(str(n), NAMES[n], NAMES[n], n == 9) for n in (*range(1, 10), 0)],
)


def render(width: int, state: State = STATE) -> list[str]:
    found = header.rows(state, width)
    assert all(sum(len(label.text) for label in row) <= width for row in found)
    return [row.text for row in header.lines(found, width)]


@pytest.mark.parametrize(
    ("width", "place"),
    [
        (120, " flowctl  all networks ▸ calls ▸ call cd0c77d3e6d9 ▸ call cd0c77d3e6d9 trace"),
        (100, " flowctl  calls ▸ call cd0c77d3e6d9 ▸ call cd0c77d3e6d9 trace"),
        (80, " flowctl  … ▸ call cd0c77d3e6d9 trace"),
        (60, " … ▸ call cd0c77d3e6d9 trace"),
        (50, " … ▸ call cd0c77d3e6d9 …"),
    ],
)
def test_place_is_shown_as_far_as_it_fits(width: int, place: str) -> None:
    assert render(width)[0].partition("✗ 2 problems")[0].rstrip() == place


def test_tabs_keep_their_names_the_current_view_and_the_menu() -> None:
    assert render(120)[1].split()[1::2] == [*NAMES[1:], "More"]
    assert render(80)[1].split()[1::2] == [*NAMES[1:7], "Calls", "…"]
    assert render(60)[1].rstrip() == " 1 Overview  2 Networks  3 Graph  4 Queues  9 Calls  0 …"


def test_tabs_in_a_wide_header_do_not_move() -> None:
    states = (STATE, replace(STATE, problems=0, trail=["calls"]), replace(STATE, problems=None))
    assert len({render(200, state)[0].index("1 Overview") for state in states}) == 1


def test_header_never_reports_no_problems_beside_an_alert_or_without_data() -> None:
    assert "✓ no problems" in render(80, replace(STATE, problems=0))[0]
    assert "problem" not in render(80, replace(STATE, problems=0, alerts=1))[0]
    assert "problem" not in render(80, replace(STATE, problems=0, link=Link.LOST))[0]


def test_connection_error_is_shortened_to_its_cause() -> None:
    why = "postgresql://flow@db/flow: connection refused"
    state = State(trail=("queues",), network="shop", link=Link.FAILED, age=6.0, why=why)
    assert "queues  postgresql://flow@db/flow: connection refused  " in render(120, state)[0]
    assert "queues  connection refused  " in render(80, state)[0]


def test_long_message_wraps_and_keeps_its_advice() -> None:
    notice = Notice(NOON, "not done: " + "very long " * 40 + "press r", Tone.BAD)
    found = [row.text for row in message_lines(notice, 60)]
    assert (len(found), {len(row) for row in found}) == (4, {len(found[0])})
    assert found[0].startswith(" ✗ not done: ")
    assert found[-1].rstrip().endswith("press r")


def test_help_and_way_back_are_the_last_hints_to_go() -> None:
    keys = [("Enter", "open"), ("d", "describe"), ("?", "help"), ("Esc", "back")]
    assert bottom([], keys, 36).text == " Enter open        ? help  Esc back  "
    assert bottom([Span("parse 2>3", Tone.CHIP)], keys, 80).text == " parse 2>3"


@pytest.mark.parametrize(
    ("target", "first"),
    [
        (Target("queue", "shop.mail.do.dead"), ("Q", "retry")),
        (Target("queue", "shop.mail.do"), ("Enter", "open")),
        (Target("message", "a", "shop", {"queue": "shop.mail.do.dead"}), ("Q", "retry")),
        (Target("call", "a", "shop", {"status": "failed"}), ("Q", "retry")),
        (Target("version", "shop@1"), (":restore", "this version")),
    ],
)
def test_the_repair_is_the_first_hint_and_none_destroys(target: Target, first: tuple) -> None:
    actions = registry()
    active = actions.active(frozenset({"global", "list", "object", "pick"}), target.kind)
    found = hints(active, keymap.load(actions, None), target)
    assert found[0] == first
    assert not {"X", "D", "K"} & {key for key, _ in found}


def test_the_user_of_an_app_reads_app() -> None:
    crumb = ViewLocation("graph", Target("network", "ingest")).crumb_in(OF_APPS)
    state = replace(STATE, trail=(crumb,), noun=OF_APPS.network)
    assert render(120, state)[0].startswith(" flowctl  all apps ▸ app ingest graph")

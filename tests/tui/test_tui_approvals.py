"""The inbox: keys decide about the selected call, with or without a comment."""

import pytest

from flowctl.model.calls.held_calls import HoldReason
from flowctl.model.calls.messages import Failure
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import CallStatus
from flowctl.tui.app import CockpitOptions
from tests.support import stores
from tests.support.approvals import of_event, request
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_calls_are_approved_and_rejected(home: Home) -> None:
    stores.apply(
        home.control.store, stores.shop(processors=(stores.processor("review", "order"),), plugs=())
    )
    approvals, ids = home.control.store.traffic.approvals, ["a" * 32, "b" * 32]
    approvals.arrive([request(ids[0], b'"tea"'), request(ids[1], b'"yacht"')])

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":inbox")
        await screen.until_shows("yacht")
        assert "you may decide" in screen.text
        assert "O approve" in screen.lines()[-1]
        await screen.press("O", "enter")
        await screen.until_shows("1 approval")
        await screen.press("X", "n", "o", "enter")
        await screen.until_shows("no call waits for a decision")

    async def look(screen: Screen) -> None:
        screen.main_screen.command_line.run(":inbox")
        await screen.until_shows("you cannot decide: the cockpit is read-only")

    home.play(look, wishes=CockpitOptions(readonly=True))
    home.play(play, size=(120, 24))
    found = approvals.decisions(ids)
    assert [(found[id_].verdict, found[id_].comment) for id_ in ids] == [
        ("approved", ""),
        ("rejected", "no"),
    ]


@pytest.mark.slow
def test_the_overview_of_an_app_leads_to_its_runs_and_approvals(home: Home) -> None:
    store = home.control.store
    review = stores.processor("review", "order", type=ProcessorType.APPROVAL)
    tasks = stores.processor("tasks", "price", typed=True)
    stores.apply(store, stores.shop(processors=(review, tasks), plugs=()))
    store.traffic.approvals.arrive([request("a" * 32, b'"yacht"')])
    failed = stores.finished_commit(
        "f" * 32, run_id="f" * 32, socket="tasks.price", status=CallStatus.FAILED, result=None,
        failure=Failure(type="KeyError", message="mug"),
    )  # fmt: skip
    done = stores.finished_commit("d" * 32, run_id="d" * 32, socket="tasks.price")
    store.traffic.recorder.commit([failed, done])

    async def play(screen: Screen) -> None:
        await screen.until_shows("ffffffffffff  price")
        assert "1 app" in screen.text
        assert "aaaaaaaaaaaa" in screen.text
        assert "dddddddddddd" not in screen.text
        assert "1 call waits for a decision" in screen.text
        await screen.press("tab", "enter")
        await screen.until_shows("yacht")
        await screen.press("1")
        await screen.until_shows("ffffffffffff  price")
        await screen.press("g", "tab", "down", "enter")
        await screen.until_shows("run ffffffffffff")

    home.play(play, size=(120, 40))


@pytest.mark.slow
def test_a_wait_for_an_event_is_shown_and_is_no_approval(home: Home) -> None:
    store = home.control.store
    events = stores.processor("events", "paid", "wait_for_paid", type=ProcessorType.EVENT)
    tasks = stores.processor("tasks", "price", typed=True)
    stores.apply(store, stores.shop(processors=(events, tasks), plugs=()))
    store.traffic.approvals.arrive([of_event("a" * 32, HoldReason.EVENT)])

    async def play(screen: Screen) -> None:
        for command, text in (
            (":waits", "7 (1)"),
            (f"trace run/{'a' * 32}", "waits for an event"),
            (":graph", "await"),
            (":approvals", "no call waits for a decision"),
        ):
            screen.main_screen.command_line.run(command)
            await screen.until_shows(text)

    home.play(play, size=(120, 24))

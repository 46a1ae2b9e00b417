"""The list of runs: filters, the summary, and changes of several runs."""

import threading

import pytest
from msgspec.structs import replace

from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.run_queries import RunFilter
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus
from flowctl.services.calls import cancellations
from flowctl.services.calls.approvals import decide
from flowctl.services.queues import queues
from flowctl.services.repairs import replays
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.views import run_list
from tests.support import approvals, stores
from tests.support.screen import Home, Screen

FAILED, FIRST, SECOND, LATER = (digits * 16 for digits in ("11", "b1", "33", "44"))


@pytest.fixture
def ran(home: Home) -> Home:
    """A run of batch b1 that has failed, and two that wait for a decision."""
    store = home.control.store
    shop = store.flows.spec("shop")
    stores.apply(
        store, replace(shop, processors=(*shop.processors, stores.processor("review", "order")))
    )
    queues.declare(home.control, queues.specs_of(store.flows.sockets(), store.flows.plugs()))
    failure = Failure(type="KeyError", message="'mug'")
    failed = stores.finished_commit(
        FAILED, socket="parse.do", status=CallStatus.FAILED, failure=failure, run_id=FAILED
    )
    failed.given = keep(Value(b'{"item": "mug"}'))
    store.traffic.recorder.commit([failed])
    store.tags.add([(FAILED, "batch", "b1", "", "shop", "parse.do", FAILED)], home.clock.now())
    store.traffic.approvals.arrive(
        [approvals.request(name, run_id=name) for name in (FIRST, SECOND)]
    )
    return home


@pytest.mark.slow
def test_runs_are_approved_and_retried_from_their_lists(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type("$")
        await screen.until_shows("3 runs")
        await screen.type("/b1")  # another run has that in its ID
        await screen.until(
            lambda: [row.name for row in screen.main_screen.view.grid.rows] == [FAILED], "b1"
        )
        await screen.press("escape")
        await screen.until_shows("[3 runs]")
        await screen.press("tab")
        await screen.until_shows("[2 runs]")
        await screen.type("*O")
        await screen.until_shows("approve 2 runs in shop")
        # The user has not seen this one.
        ran.control.store.traffic.approvals.arrive([approvals.request(LATER, run_id=FIRST)])
        await screen.press("y")
        await screen.until(lambda: len(decisions([FIRST, SECOND])) == 2, "the decisions")
        await screen.until_shows("all 2 done")
        await screen.press("tab")
        await screen.until_shows('its input {"item": "mug"}')
        await screen.press("Q")
        await screen.until_shows("1 failed call, b1")
        await screen.press("y")
        await screen.until(lambda: queues.peek(ran.control, "shop.parse.do"), "the retry")

    decisions = ran.control.store.traffic.approvals.decisions
    ran.play(play, size=(80, 24))
    assert not decisions([LATER])


@pytest.mark.slow
def test_a_cancellation_names_the_runs_that_it_skips_and_the_failures_that_it_gives_up(
    ran: Home,
) -> None:
    failure = Failure(type="KeyError", message="'pot'")
    failed = stores.finished_commit(
        LATER, socket="parse.do", status=CallStatus.FAILED, failure=failure, run_id=FIRST
    )
    ran.control.store.traffic.recorder.commit(
        [failed, stores.finished_commit("5" * 32, run_id="5" * 32)]
    )

    async def play(screen: Screen) -> None:
        await screen.type("$")
        await screen.until_shows("4 runs")
        await screen.type("*K")
        await screen.until_shows("cancel 3 runs in shop")
        assert "b1; gives up 1 failed call" in screen.text
        assert "not included: 1 marked, to which this does not apply" in screen.text
        assert screen.text.count("1 open call; gives up 1 failed call") == 1

    ran.play(play, size=(80, 24))


@pytest.mark.slow
def test_a_refusal_among_several_runs_stays_on_the_screen(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type("$")
        await screen.until_shows("3 runs")
        await screen.press("tab")
        await screen.until_shows("[2 runs]")
        await screen.type("*O")
        await screen.until_shows("approve 2 runs in shop")
        decide(ran.control, screen.main_screen.view.grid.rows[0].name, Verdict.REJECTED)
        await screen.press("y")
        await screen.until_shows("1 of 2 done, 1 failed")

    ran.play(play, size=(80, 24))


@pytest.mark.slow
def test_an_opened_run_approves_only_what_it_has_shown(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.navigation.go(ViewLocation("trace", Target("run", FIRST)))
        await screen.until_shows("TOOK")
        await screen.press("home", "O")
        await screen.until_shows("1 approval")
        ran.control.store.traffic.approvals.arrive([approvals.request(LATER, run_id=FIRST)])
        await screen.press("y")
        await screen.until_shows("1 call approved")

    ran.play(play, size=(80, 24))
    assert not ran.control.store.traffic.approvals.decisions([LATER])


@pytest.mark.slow
def test_filters_reach_runs_beyond_the_newest(ran: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_list, "ROWS", 1)

    async def play(screen: Screen) -> None:
        for text, shown in (
            ("b1", "KeyError: 'mug'"),
            ("status=faild", 'did you mean "failed"'),
            ("task=parse.do age<1d", "KeyError: 'mug'"),
            ("age>1d", "no run matches age>1d"),
        ):
            screen.main_screen.command_line.run(f"runs /{text}")
            await screen.until_shows(shown)
        assert screen.main_screen.view.command() == "flowctl ls runs --before 1d"

    ran.play(play, size=(120, 30))


@pytest.mark.slow
def test_an_error_shows_its_input_and_leads_to_its_run(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type("!")
        await screen.until_shows('"item": "mug"')
        assert "batch=b1" in screen.text
        await screen.press("t")
        await screen.until(lambda: screen.main_screen.view.view_name == "trace", "the run")
        await screen.until_shows(f"run {FAILED[:12]}")

    ran.play(play, size=(80, 24))


@pytest.mark.slow
def test_a_change_of_all_rows_names_what_it_misses_and_shows_its_progress(
    ran: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    ran.control.store.traffic.approvals.arrive([approvals.request(LATER, run_id=LATER)])
    monkeypatch.setattr(run_list, "ROWS", 2)
    confirmed = threading.Event()
    waits = []

    def await_workers(_control: object, requested: list[object]) -> tuple[str, ...]:
        waits.append(len(requested))
        confirmed.wait()
        return ()

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("runs /waits=approval")
        await screen.until_shows("newest 2 runs")
        await screen.type("/!approval")
        await screen.until_shows("no run matches waits=approval !approval")
        await screen.press("ctrl+w", "enter")
        assert screen.main_screen.view.grid.filter.text == "waits=approval"
        await screen.type("*K")
        await screen.until_shows("not included: runs beyond the newest 2")
        await screen.press("y")
        await screen.until(lambda: waits, "the requests")
        screen.main_screen.repaint_bars()
        await screen.until_shows("cancel 2 runs: 2 of 2; keep the cockpit open")
        confirmed.set()
        await screen.until_shows("all 2 done")

    monkeypatch.setattr(cancellations, "await_workers", await_workers)
    try:
        ran.play(play, size=(80, 24))
    finally:
        confirmed.set()
    assert waits == [2]


@pytest.mark.slow
def test_a_tag_that_is_also_a_status_hides_no_run_with_that_status(ran: Home) -> None:
    tag = (FIRST, "reason", "failed", "", "shop", "review.order", FIRST)
    ran.control.store.tags.add([tag], ran.clock.now())

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("runs /failed")
        await screen.until_shows("2 of 3 runs")
        assert {row.name for row in screen.main_screen.view.grid.rows} == {FAILED, FIRST}

    ran.play(play, size=(120, 30))


def test_a_word_finds_the_runs_of_its_task_beyond_the_newest(
    ran: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_list, "ROWS", 1)
    for task in ("parse.do", "review.order"):
        page, _ = run_list._find(ran.control, RunFilter(), task, [task])
        assert [run.socket for run in page.runs] == [task]


@pytest.mark.slow
def test_a_change_leaves_only_its_failures_marked(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        def marked() -> list[str]:
            return [row.name for row in screen.main_screen.view.grid.marks.values()]

        await screen.type("$")
        await screen.until_shows("3 runs")
        await screen.type("*O")
        await screen.until_shows("approve 2 runs in shop")
        assert len(marked()) == 3
        decide(ran.control, SECOND, Verdict.REJECTED)
        await screen.press("y")
        await screen.until(lambda: marked() == [SECOND], "one mark")
        await screen.type("K")
        await screen.until_shows("1 open call")
        await screen.press("y")
        await screen.until(lambda: not marked(), "no mark")

    ran.play(play, size=(80, 24))


@pytest.mark.slow
def test_a_term_is_applied_or_keeps_all_rows_from_being_marked(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        for command, shown in (
            ("runs /tag!=b1", "2 of 3 runs"),
            ("runs /status!=open", "1 of 3 runs"),
            ("calls /processor!=parse", "2 of 3 calls"),
        ):
            screen.main_screen.command_line.run(command)
            await screen.until_shows(shown)
        for command, note in (
            ("runs /task=", "task= is incomplete"),
            ("runs /ran-by=parse", "ran-by=parse is incomplete"),
            ("errors /tag!=b1", "unknown column tag"),
            ("calls /status!=done", "invalid call status"),
        ):
            screen.main_screen.command_line.run(command)
            await screen.until_shows(note)
            await screen.type("*")
            await screen.until_shows(f"nothing was marked: {note}")
            assert not screen.main_screen.view.grid.marks

    ran.play(play, size=(120, 30))


@pytest.mark.slow
def test_a_replayed_run_says_so_and_its_details_have_its_keys(ran: Home) -> None:
    replayed = f"replayed as {replays.replay(ran.control, FAILED).id[:12]}"

    async def play(screen: Screen) -> None:
        await screen.type("$")
        await screen.until_shows(replayed)
        for target, keys, question in (
            (Target("call", FAILED), [*":replay", "enter"], f"already {replayed}"),
            (Target("run", FIRST), ["O"], "approve 1 run"),
            (Target("run", FAILED), ["Q"], f"already {replayed}"),
        ):
            screen.main_screen.navigation.go(ViewLocation("yaml", target))
            await screen.ready()
            await screen.press(*keys)
            await screen.until_shows(question)
            await screen.press("escape")

    ran.play(play, size=(120, 30))


@pytest.mark.slow
def test_a_search_that_has_not_ended_reports_no_count(ran: Home, monkeypatch) -> None:
    monkeypatch.setattr(run_list, "ROWS", 2)
    may_read = threading.Event()
    newest = run_list.run_list.newest

    def slow_newest(*arguments):
        may_read.wait(60)
        return newest(*arguments)

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("runs")
        await screen.until_shows("newest 2 runs")

        monkeypatch.setattr(run_list.run_list, "newest", slow_newest)
        await screen.type("/nobody")
        await screen.until_shows("searching ...")
        assert "0 of" not in screen.text

        may_read.set()
        await screen.until_shows("0 of")
        assert "searching" not in screen.text

    ran.play(play)

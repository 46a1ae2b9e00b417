"""Calls on the screen: listed, read as a page, seen as a timeline, and run once more."""

import shlex
from datetime import timedelta

import pytest
from msgspec.structs import replace

from flowctl.model.calls.inputs import StoredInput, keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus
from flowctl.services.queues import queues
from flowctl.services.repairs import failed_calls
from tests.support import stores
from tests.support.command import Command
from tests.support.screen import Home, Screen, shop

RUN = f"{7:032x}"
FIRST, SECOND, THIRD = (f"{n:032x}" for n in (0xA1, 0xB2, 0xC3))


@pytest.fixture
def ran(home: Home) -> Home:
    """A run of three calls: parsed, stored after a wait, and a mail that failed."""
    now = home.clock.now()

    def at(seconds: float):  # type: ignore[no-untyped-def]
        return now - timedelta(seconds=10) + timedelta(seconds=seconds)

    def call(id_: str, socket: str, begin: float, start: float, end: float, **more):  # type: ignore[no-untyped-def]
        return stores.finished_commit(
            id_, network="shop", run_id=RUN, socket=socket, duration=end - start,
            sent_at=at(begin), received_at=at(begin), started_at=at(start), finished_at=at(end),
            **more,
        )  # fmt: skip

    failure = Failure(type="ValueError", message="no address", traceback="Traceback:\n  in send\n")
    batch = [
        call(FIRST, "parse.do", 0, 1, 3, output="17 rows\n"),
        call(SECOND, "store.do", 3, 6, 7, parent=FIRST, plug="parse.do-store.do"),
        call(THIRD, "mail.do", 3, 4, 8, parent=FIRST, status=CallStatus.FAILED, failure=failure),
    ]
    batch[0].given = keep(Value(b'{"order": 17}'))
    batch[2].given = keep(Value(b'{"to": ""}'))
    home.control.store.traffic.recorder.commit(batch)
    flows = home.control.store.flows
    queues.declare(home.control, queues.specs_of(flows.sockets(), flows.plugs()))
    return home


@pytest.mark.slow
def test_a_retry_behind_an_error_plug_needs_a_confirmation(ran: Home) -> None:
    recipe = shop(("parse", "store", "mail", "undo"))
    ran.apply(recipe | {"plugs": [*shop()["plugs"], "mail.do !> undo.do"]})
    handled = stores.finished_commit(
        "d" * 32, network="shop", socket="mail.do", status=CallStatus.FAILED,
        failure=Failure(type="OSError", message="down"), finished_at=ran.clock.now(),
    )  # fmt: skip
    handled.call = replace(handled.call, outputs=1)
    handled.given = keep(Value(b"1"))
    ran.control.store.traffic.recorder.commit([handled])

    async def play(screen: Screen) -> None:
        screen.main_screen.run_command(f"call call/{handled.call.id}")
        await screen.until_shows("Input")
        await screen.press("Q")
        await screen.until_shows("an error plug has already passed")
        assert queues.peek(ran.control, "shop.mail.do") == []
        await screen.press("y")
        await screen.until_shows("retried in its run")

    ran.play(play, size=(80, 24))


@pytest.mark.slow
def test_a_running_call_shows_for_how_long_and_where(home: Home) -> None:
    running = stores.finished_commit(
        FIRST, socket="parse.do", status=CallStatus.RUNNING, finished_at=None, duration=None
    )
    home.control.store.traffic.recorder.commit([running])
    home.clock.pass_by(42)

    async def play(screen: Screen) -> None:
        screen.main_screen.run_command(f"call call/{FIRST}")
        await screen.until_shows("Input")
        assert "running for 42s on host" in screen.heading

    home.play(play, size=(80, 24))


@pytest.mark.slow
def test_failure_traceback_and_input_are_on_the_first_page_of_a_call(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.run_command(f"call call/{THIRD}")
        await screen.until_shows("Input")
        assert [row.strip() for row in screen.content()[2:9]] == [
            "Failure", "ValueError: no address", "Traceback:", "in send", "", "Input", '{"to": ""}',
        ]  # fmt: skip
        assert screen.lines()[-1].startswith(" Q retry  ")

    ran.play(play, size=(80, 24))


@pytest.mark.slow
def test_calls_are_listed_filtered_and_opened(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("9", "\\")  # without the details below the list
        await screen.until_shows("3 calls")
        await screen.press("/", *"status=failed", "enter")
        await screen.until_shows("ValueError: no address")
        await screen.until_gone("store.do")
        assert screen.main_screen.view.command() == "flowctl ls calls --status failed"
        await screen.press("escape", "/", *"processor=parse", "enter")
        await screen.until_gone("mail.do")
        await screen.until_shows("parse.do")
        await screen.press("enter")
        await screen.until_shows('"order": 17')
        assert "17 rows" in screen.text
        assert "waiting for an executor" in screen.text
        await screen.until_shows("Next calls")

    ran.play(play, size=(100, 50))


@pytest.mark.slow
def test_failure_shows_its_traceback_and_can_be_retried(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("calls")
        await screen.until_shows("3 calls")
        await screen.press("F")
        await screen.until_gone("parse.do")
        await screen.press("enter")
        await screen.until_shows("in send")
        await screen.press("Q")
        await screen.until_shows("retry 1 call")
        assert queues.peek(ran.control, "shop.mail.do") == []
        await screen.press("y")
        await screen.until_shows("retried in its run")
        await screen.press(*":replay", "enter")
        await screen.until_shows("replay 1 call")
        await screen.press("y")
        await screen.until_shows("runs again as")

    ran.play(play, size=(100, 50))
    waiting = queues.peek(ran.control, "shop.mail.do")
    assert [message.body for message in waiting] == [b'{"to": ""}', b'{"to": ""}']


@pytest.mark.slow
def test_the_input_is_changed_before_it_runs_again(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("calls")
        await screen.until_shows("3 calls")
        await screen.press("F", "e")
        await screen.until_shows('run again with: {"to": ""}')
        await screen.press("enter")
        await screen.until_shows("input unchanged")
        await screen.press("e")
        await screen.until_shows("run again with: ")
        await screen.press("left", "left", *"me", "enter")
        await screen.until_shows("repeat 1 call")
        await screen.press("y")
        await screen.until_shows("runs again with a new input")

    ran.play(play)
    assert [message.body for message in queues.peek(ran.control, "shop.mail.do")] == [
        b'{"to": "me"}'
    ]


@pytest.mark.slow
def test_failure_is_deleted_after_confirmation(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("calls")
        await screen.until_shows("3 calls")
        await screen.press("F", "D")
        await screen.until_shows("permanently")
        await screen.press("y")
        await screen.until_shows("deleted")

    ran.play(play)
    assert not failed_calls.failures(ran.control, failed_calls.Choice())


@pytest.mark.slow
def test_run_is_shown_as_a_live_timeline_and_on_the_graph(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("runs")
        await screen.until_shows("1 run")
        await screen.press("enter")
        await screen.until_shows("3 calls  1 failed")
        await screen.until_shows("ValueError: no address")  # the failure is selected, with its page
        explanation, axis, _, *rows = screen.content()[:6]
        assert "8s: ▇ 4s running at mail" in explanation
        assert axis.split()[3:6] == ["0", "2s", "4s"]
        labels = [row.split(".do")[0].strip() for row in rows]
        assert labels == ["▾ parse", "├ store", "└ mail"]
        five = axis.index("4s") + 3
        assert [row[five] for row in rows] == ["▇", "░", "▇"]
        assert ["◆" in row for row in rows] == [True, False, True]
        assert rows[2].rstrip().endswith("▇✗")
        await screen.press("p")
        await screen.until_shows("✗ failed in 4s")
        assert "✓ done in 2s" in screen.text
        await screen.press("enter")
        await screen.until_shows("in send")
        await screen.press("t")
        await screen.until_shows("TOOK")
        now = ran.clock.now()
        ran.control.store.traffic.recorder.commit(
            [stores.finished_commit(
                f"{0xD4:032x}", network="shop", run_id=RUN, socket="mail.do", parent=SECOND,
                status=CallStatus.RUNNING, sent_at=now, received_at=now, started_at=now,
                finished_at=None, duration=None,
            )]
        )  # fmt: skip
        await screen.read_again()
        await screen.until_shows("4 calls")
        assert "▶" in screen.text

    ran.play(play)


@pytest.mark.slow
def test_older_calls_are_loaded_on_scroll_or_filter(home: Home) -> None:
    now = home.clock.now()
    home.control.store.traffic.recorder.commit(
        [
            stores.finished_commit(
                f"{n:032x}", network="shop", socket="store.do" if n else "mail.do", duration=1.0,
                sent_at=now, received_at=now + timedelta(seconds=n), started_at=now, finished_at=now,
            )
            for n in range(1200)
        ]
    )  # fmt: skip

    async def play(screen: Screen) -> None:
        await screen.press("9")
        await screen.until_shows("the newest 300 of 1,200")
        await screen.press("G")
        await screen.until_shows("the newest 1,000 of 1,200")
        await screen.press("g")
        await screen.until_shows("the newest 300 of 1,200")
        await screen.press("/", *"mail", "enter")
        await screen.until_shows("1 of 1,200 calls")
        await screen.until_shows("mail.do")
        await screen.press("escape")
        await screen.until_shows("1200/1200")
        await screen.press("g")
        await screen.until_shows("the newest 300 of 1,200")

    home.play(play)


@pytest.mark.slow
def test_a_tick_while_a_filtered_list_is_reopened_does_not_end_the_cockpit(ran: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("9", "\\")
        await screen.until_shows("3 calls")
        await screen.press("/", *"mail", "enter", "enter")
        await screen.until_shows("Traceback")
        screen.clock.pass_by(60)  # the remembered rows are stale
        screen.main_screen.press("escape")
        screen.main_screen.tick()  # before the list is mounted
        await screen.until_shows("1 of 3 calls")

    ran.play(play)


@pytest.mark.slow
def test_tags_and_versions_select_calls_runs_and_errors(ran: Home) -> None:
    failure = Failure(type="ValueError", message="other")
    other = stores.finished_commit(
        "d" * 32, socket="mail.do", status=CallStatus.FAILED, failure=failure, version=4
    )
    ran.control.store.traffic.recorder.commit([other])
    ran.control.store.tags.add([(RUN, "order", "17", "", "shop", "parse.do", RUN)], ran.clock.now())

    async def play(screen: Screen) -> None:
        await screen.press("9", "\\")
        await screen.until_shows("4 calls")
        screen.main_screen.view.search("ran-by=mail@4")
        await screen.until_shows(" 1 call ")
        assert screen.main_screen.view.command() == "flowctl ls calls --ran-by mail@4"
        screen.main_screen.command_line.run("runs /tag=order=17")
        await screen.until_shows("[1 run]")
        screen.main_screen.command_line.run("errors /tag=17")
        await screen.until_shows("no address")
        await screen.press("D")
        await screen.until_shows("--type ValueError --tag 17 -y")

    ran.play(play, size=(140, 30))


@pytest.mark.slow
def test_the_copied_command_selects_the_version(ran: Home) -> None:
    other = stores.finished_commit("d" * 32, network="shop", socket="mail.do", version=4)
    ran.control.store.traffic.recorder.commit([other])
    commands = []

    async def play(screen: Screen) -> None:
        await screen.press("9")
        await screen.until_shows("4 calls")
        for text in ("version=4", "version=@4 processor=mail"):
            screen.main_screen.view.search(text)
            commands.append(screen.main_screen.view.command())

    ran.play(play)
    for command in commands:
        listed = Command(ran.folder).ok(*shlex.split(command)[1:]).out
        assert listed.count(".do") == 1, command
        assert "dddddddd" in listed


@pytest.mark.slow
def test_an_edit_hides_the_unset_fields_and_sets_the_changed_one(ran: Home) -> None:
    ended = stores.finished_commit(f"{0xD4:032x}", network="shop", socket="mail.do")
    ended.given = keep(Value(b'{"cc": null, "to": "", "$flowctl_unset": ["cc", "to"]}'))
    ran.control.store.traffic.recorder.commit([ended])

    async def play(screen: Screen) -> None:
        screen.main_screen.run_command(f"call call/{ended.call.id}")
        await screen.until_shows("Input")
        await screen.press("e")
        await screen.until_shows('run again with: {"cc": null, "to": ""}')
        await screen.press("left", "left", *"me", "enter")
        await screen.until_shows("repeat 1 call")
        await screen.press("y")
        await screen.until_shows("runs again with a new input")

    ran.play(play)
    (message,) = queues.peek(ran.control, "shop.mail.do")
    assert message.body == b'{"cc": null, "to": "me", "$flowctl_unset": ["cc"]}'


@pytest.mark.slow
def test_a_text_in_the_input_selects_calls(ran: Home) -> None:
    matching = stores.finished_commit("d" * 32, socket="mail.do")
    matching.given = StoredInput('{"to": "Ann Lee"}', "application/json")
    ran.control.store.traffic.recorder.commit([matching])

    async def play(screen: Screen) -> None:
        await screen.press("9", "\\")
        await screen.until_shows("4 calls")
        screen.main_screen.view.search('input="Ann Lee"')
        await screen.until_shows("searched the inputs of all 4")
        assert [row.name for row in screen.main_screen.view.grid.rows] == ["d" * 32]
        assert screen.main_screen.view.command() == "flowctl ls calls --input 'Ann Lee'"

    ran.play(play)

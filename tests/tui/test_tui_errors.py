"""What failed, summed: into the calls, back into the queues, forgotten."""

from datetime import timedelta

import pytest

from flowctl.errors import Refused
from flowctl.features.monitoring.views.errors import CHANGES
from flowctl.features.monitoring.views.matching_failures import matching_calls
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.activity import failure_lines
from flowctl.output.render.calls.failures import explanation_text
from flowctl.services.calls import cancellations
from flowctl.services.queues import queues
from flowctl.services.repairs import failed_calls, failures
from flowctl.services.runs import activity
from flowctl.tui.app import CockpitOptions
from flowctl.tui.core.targets import Target
from flowctl.tui.widgets.textual_internals import cells
from tests.support import stores
from tests.support.screen import Home, Screen


@pytest.fixture
def failed(home: Home) -> Home:
    """Five calls that failed in two ways, and a dead letter that no record explains."""
    flows = home.control.store.flows
    queues.declare(home.control, queues.specs_of(flows.sockets(), flows.plugs()))
    batch = []
    for number in range(5):
        kind = "KeyError" if number < 3 else "ValueError"
        failure = Failure(type=kind, message=f"bad row {number}", traceback="in parse")
        made = stores.finished_commit(
            f"{number:032x}", socket="parse.do", status=CallStatus.FAILED, failure=failure,
            run_id=f"{number:032x}",
        )  # fmt: skip
        made.given = keep(Value(b"[%d]" % number))
        batch.append(made)
    home.control.store.traffic.recorder.commit(batch)
    stores.enqueue(home.control, [stores.outgoing(f"{77:032x}", "shop.mail.do.dead")])
    return home


async def open_errors(screen: Screen) -> None:
    def has_group() -> bool:
        return ["parse.do", "KeyError", "3"] in (line.split()[:3] for line in screen.content())

    screen.main_screen.command_line.run("errors")
    await screen.until(has_group, "the row of the three failures")
    await screen.until_shows("3 errors, 6 calls")


@pytest.mark.slow
def test_failures_are_grouped_and_opened(failed: Home) -> None:
    async def play(screen: Screen) -> None:
        await open_errors(screen)
        await screen.press("/", *"KeyError", "enter", "enter")
        await screen.until(lambda: screen.main_screen.view.view_name == "calls", "the calls")
        await screen.until_shows("3 calls")
        await screen.press("escape")
        await screen.until_shows("1 of 3 errors, 3 calls")
        assert "/KeyError" in screen.heading
        await screen.press("escape", "/", *"mail", "enter", "enter")
        await screen.until_shows("1 message")
        assert "shop.mail.do.dead" in screen.text

    failed.play(play, size=(120, 30))


@pytest.mark.slow
def test_a_group_under_a_tag_is_not_deleted_with_the_failures_of_other_orders(home: Home) -> None:
    store = home.control.store
    run = "f" * 32
    ids = [f"{order:032x}" for order in (11, 12)]
    failure = Failure(type="KeyError", message="bad row")
    store.traffic.recorder.commit(
        [
            stores.finished_commit(
                id_, socket="parse.do", status=CallStatus.FAILED, failure=failure, run_id=run
            )
            for id_ in ids
        ]
    )
    rows = [(run, "order", str(int(id_, 16)), "", "shop", "parse.do", id_) for id_ in ids]
    store.tags.add(rows, home.control.clock.now())

    group = Target("failure", "parse.do KeyError", "shop", document={"filter": "tag=order=11"})
    (effect,) = [action.effect for action in CHANGES if action.id == "failure.forget"]
    assert "nothing was deleted" in str(effect.preview(home.control, group))
    with pytest.raises(Refused, match="also end the failures of order=12"):
        effect.act(home.control, group, "")
    assert [call.status for call in store.traffic.calls.find(ids)] == [CallStatus.FAILED] * 2


@pytest.mark.slow
def test_all_failures_of_a_group_are_retried(failed: Home) -> None:
    async def play(screen: Screen) -> None:
        await open_errors(screen)
        await screen.press("/", *"KeyError", "enter", "Q")
        await screen.until_shows("flowctl -n shop errors retry --socket parse.do --type KeyError")
        assert "retry 3 calls" in screen.text
        await screen.press("y")
        await screen.until_shows("3 calls retried")
        await screen.press("escape", "/", *"mail", "enter", "Q", "y")
        await screen.until_shows("1 call retried")

    failed.play(play, size=(120, 30))
    bodies = {message.body for message in queues.peek(failed.control, "shop.parse.do")}
    assert bodies == {b"[0]", b"[1]", b"[2]"}
    assert len(queues.peek(failed.control, "shop.mail.do")) == 1


def record(home: Home, errors: list[tuple[str, str]]) -> None:
    """Record a failed call for each exception and message, the oldest first."""
    flows = home.control.store.flows
    queues.declare(home.control, queues.specs_of(flows.sockets(), flows.plugs()))
    batch = []
    for number, (kind, message) in enumerate(errors):
        made = stores.finished_commit(
            f"{number:032x}", socket="parse.do", status=CallStatus.FAILED, run_id=f"{number:032x}",
            failure=Failure(type=kind, message=message),
            received_at=stores.NOON + timedelta(seconds=number),
        )  # fmt: skip
        made.given = keep(Value(b"[%d]" % number))
        batch.append(made)
    home.control.store.traffic.recorder.commit(batch)


CHARGES = [("RuntimeError", "card stolen")] * 2 + [("RuntimeError", "gateway down")] * 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("terms", "numbers"), [("gateway", [2, 3, 4]), ("stolen", [0, 1]), ("!gate calls>1", [0, 1])]
)
def test_a_retry_under_a_filter_covers_only_matching_calls(
    home: Home, terms: str, numbers: list[int]
) -> None:
    record(home, CHARGES)

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("errors")
        await screen.until_shows("2 different")
        await screen.press("/")
        await screen.type(terms)
        await screen.press("enter")
        await screen.until_shows(f"1 error, {len(numbers)} calls")
        await screen.press("Q")
        await screen.until_shows(f"{len(numbers)} calls matching the filter")
        assert "--type" not in screen.text
        await screen.press("y")
        await screen.until_shows(f"{len(numbers)} calls retried")

    home.play(play, size=(120, 30))
    bodies = {message.body for message in queues.peek(home.control, "shop.parse.do")}
    assert bodies == {b"[%d]" % number for number in numbers}


@pytest.mark.slow
def test_a_filter_of_many_calls_is_kept_for_opening_and_deleting(home: Home) -> None:
    record(home, [("KeyError", "needle")] * 260 + [("KeyError", "hay")])

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("errors shop /needle")
        await screen.until_shows("1 error, 260 calls")
        await screen.press("enter")
        await screen.until_shows("260 of 261 calls")
        await screen.press("escape", "escape")
        await screen.until_shows("1 error, 260 calls")
        await screen.press("D")
        await screen.until_shows("type parse.do KeyError to confirm")
        assert "260 calls matching the filter" in screen.text
        await screen.type("parse.do KeyError")
        await screen.press("enter")
        await screen.until_shows("260 failures deleted")

    home.play(play, size=(80, 24))
    [left] = failed_calls.failures(home.control, failed_calls.Choice())
    assert failures.message_of(left) == "hay"


@pytest.mark.slow
def test_a_group_says_that_its_messages_differ(home: Home) -> None:
    record(home, [("KeyError", "id"), ("KeyError", "id"), *CHARGES])
    mixed, alike = map(explanation_text, failures.explain(home.control, failed_calls.Choice())[0])
    assert "the failed calls have 2 different messages" in mixed
    assert "different messages" not in alike

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("errors")
        await screen.until_shows("2 different")
        await screen.press("Q")
        await screen.until_shows("2 calls: card stolen")
        assert "5 calls, 2 different messages" in screen.text

    home.play(play, size=(80, 24))


def test_other_calls_do_not_replace_matching_ones_that_are_gone(home: Home) -> None:
    record(home, CHARGES[:2])
    stolen = failed_calls.failures(home.control, failed_calls.Choice())

    assert matching_calls(home.control, stolen, "gateway", "gateway down") == []
    assert matching_calls(home.control, stolen, "calls>1", "gateway down") == stolen


def test_the_latest_failures_count_those_that_are_not_listed(home: Home) -> None:
    record(home, [(f"Error{number}", "no") for number in range(10)])
    latest = activity.failures(home.control, activity.Subject("shop"))

    texts = [row.text for row in failure_lines([(group, None) for group in latest], 80, 20)]
    assert texts[0] == "the newest 5 of 10 errors; `:errors` lists all"
    assert sum(text.startswith("10") and "of the failures" in text for text in texts) == 5


@pytest.mark.slow
def test_a_typed_retry_runs_only_after_a_confirmation(failed: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.run_command("errors retry --type KeyError")
        await screen.until_shows("can run functions again")
        await screen.press("n")
        assert screen.main_screen.view.view_name == "overview"

        screen.main_screen.run_command("errors retry --type KeyError")
        await screen.press("y")
        assert screen.main_screen.view.command() == "flowctl errors retry --type KeyError"

    failed.play(play, wishes=CockpitOptions(shell={"errors": ""}))


@pytest.mark.slow
def test_calls_of_cancelled_runs_are_not_retried_with_their_group(failed: Home) -> None:
    cancellations.request_run(failed.control, f"{1:032x}")

    async def play(screen: Screen) -> None:
        await open_errors(screen)
        await screen.press("/", *"KeyError", "enter", "Q", "y")
        await screen.until_shows("2 calls retried; 1 call of cancelled runs skipped")

    failed.play(play, size=(120, 30))
    bodies = {message.body for message in queues.peek(failed.control, "shop.parse.do")}
    assert bodies == {b"[0]", b"[2]"}


@pytest.mark.slow
def test_deleting_failures_requires_typing_the_name(failed: Home) -> None:
    async def play(screen: Screen) -> None:
        await open_errors(screen)
        await screen.press("/", *"ValueError", "enter", "D")
        await screen.until_shows("type parse.do ValueError to confirm")
        await screen.type("parse.do ValueError")
        await screen.press("enter")
        await screen.until_shows("2 failures deleted")

    failed.play(play, size=(120, 30))
    assert len(failed_calls.failures(failed.control, failed_calls.Choice())) == 3


@pytest.mark.slow
def test_what_failures_have_in_common_is_beside_the_error(home: Home) -> None:
    batch = []
    for number in range(60):
        failure = None if number % 5 else Failure(type="KeyError", message="'CH'")
        made = stores.finished_commit(
            f"{number:032x}", socket="parse.do", failure=failure, run_id=f"{number:032x}",
            status=CallStatus.FAILED if failure else CallStatus.FINISHED,
        )  # fmt: skip
        made.given = keep(Value(b'{"id": %d, "to": "%s"}' % (number, b"CH" if failure else b"DE")))
        batch.append(made)
    home.control.store.traffic.recorder.commit(batch)

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("errors")
        await screen.until_shows("all 12 have to=CH; none of the others do")
        await screen.until(
            lambda: any("'CH'" in row and "have to=CH" in row for row in screen.content()),
            "the row",
        )

    home.play(play, size=(120, 30))


@pytest.mark.slow
def test_control_sequences_in_the_name_of_an_exception_are_not_drawn(home: Home) -> None:
    failure = Failure(type="Bad\x1b]0;title\x07\x1b[2J\x9b1mRow", message="m", traceback="in parse")
    made = stores.finished_commit(
        "1" * 32, socket="parse.do", status=CallStatus.FAILED, failure=failure, run_id="1" * 32
    )
    home.control.store.traffic.recorder.commit([made])

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("errors")
        for key, shown in (("j", "against successful"), ("enter", "1 call"), ("enter", "in parse")):
            await screen.press(key)
            await screen.until_shows(shown)
            drawn = cells(screen.main_screen)
            assert all(segment.text.isprintable() for row in drawn for segment in row)

    home.play(play)

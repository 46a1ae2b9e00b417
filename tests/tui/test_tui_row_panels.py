"""The panels below lists follow the cursor without a key."""

import re
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.broker.base import Delivery
from flowctl.features.monitoring.rules import task_usage
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.cluster.fleet import CallReport, ExecutorReport
from flowctl.model.cluster.journal import Difference, Entry
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import Sample, WorkerBeat
from flowctl.model.ids import new_id
from flowctl.model.states import CallStatus, WorkerStatus
from flowctl.services.calls import calls
from flowctl.services.queues import backlog_tags, queues
from tests.support import approvals, stores
from tests.support.cluster import until
from tests.support.screen import Home, Screen, shop
from tests.support.screen import home as open_home

pytestmark = pytest.mark.slow
SIZES = pytest.mark.parametrize("size", [(80, 24), (150, 44)])
TRACE = """Traceback (most recent call last):
  File "shop.py", line 1, in do
    def do(x): return x
{}: bad row
"""


@pytest.fixture
def failed(home: Home) -> Home:
    """Two tasks, each with a failed call; the first version is within their charts."""
    store = home.control.store
    queues.declare(home.control, queues.specs_of(store.flows.sockets(), store.flows.plugs()))
    for number, (socket, kind) in enumerate((("parse.do", "KeyError"), ("mail.do", "OSError"))):
        failure = Failure(type=kind, message="bad row", traceback=TRACE.format(kind))
        made = stores.finished_commit(
            f"{number:032x}", socket=socket,
            status=CallStatus.FAILED, failure=failure, run_id=f"{number:032x}",
        )  # fmt: skip
        made.given = keep(Value(b'"for %s"' % socket.encode()))
        store.traffic.recorder.commit([made])

    change = (Difference(kind="processor", name="parse", before=None, after={}),)
    store.journal.add(
        Entry(at=home.clock.now(), who="ann", interface="cli", command="", action="apply", network="shop", differences=change)
    )  # fmt: skip
    store.scheduling.sample(
        [
            Sample(at=home.clock.now() - timedelta(seconds=ago), kind="queue", object=socket.queue, metric="ready", value=7.0)
            for socket in store.flows.sockets()
            for ago in (60, 0)
        ]
    )  # fmt: skip
    return home


async def select(screen: Screen, view: str, name: str) -> None:
    screen.main_screen.command_line.run(view)
    await screen.until_shows(name)
    await screen.press("/", *name, "enter")


@SIZES
def test_the_selected_error_shows_its_traceback_code_and_input(
    failed: Home, size: tuple[int, int]
) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("errors")
        await screen.until_shows('"for mail.do"')
        for text in ("OSError: bad row", "raised at shop.py:1 in do", "▶ def do(x): return x"):
            assert text in screen.text

        await screen.press("j")
        assert "for mail.do" not in screen.text
        await screen.until_shows('"for parse.do"')
        assert "KeyError: bad row" in screen.text

    failed.play(play, size=size)


@SIZES
def test_the_selected_task_shows_its_charts_calls_and_failures(
    failed: Home, size: tuple[int, int]
) -> None:
    async def play(screen: Screen) -> None:
        await select(screen, "tasks", "parse")
        for text in ("shop@1↑", "✗", 'input "for parse.do"'):
            await screen.until_shows(text)
        assert "OSError" not in screen.text

    failed.play(play, size=size)


def test_a_panel_is_enlarged_and_the_keys_still_act_on_the_row(failed: Home) -> None:
    async def play(screen: Screen) -> None:
        await select(screen, "errors", "KeyError")
        await screen.until_shows('"for parse.do"')

        await screen.press("tab", "=")
        await screen.until(lambda: "for parse.do" not in screen.text, "only the traceback")
        await screen.press("escape")
        await screen.until_shows('"for parse.do"')
        assert "/KeyError" in screen.text

        await screen.press("Q")
        await screen.until_shows("--socket parse.do --type KeyError")

    failed.play(play)


@SIZES
def test_a_task_shows_its_cpu_time_and_memory(failed: Home, size: tuple[int, int]) -> None:
    store = failed.control.store
    queue = store.flows.socket("parse.do", "shop").queue
    used = ((task_usage.CPU, 4.0), (task_usage.PEAK, float(300 << 20)))
    store.scheduling.sample(
        [Sample(at=failed.clock.now(), kind="queue", object=queue, metric=metric, value=value) for metric, value in used]
    )  # fmt: skip

    async def play(screen: Screen) -> None:
        await select(screen, "tasks", "parse")
        await screen.until_shows("peak memory")

        assert re.search(r"CPU +MEM .*VERDICT", screen.text)
        assert re.search(r"parse.* 4s +300 MiB", screen.text)
        assert re.search(r"CPU\D+80%", screen.text)
        assert re.search(r"peak memory.* 300 MiB", screen.text)

    failed.play(play, size=size)


@SIZES
def test_a_host_shows_its_executors_with_the_oldest_call_first(
    home: Home, size: tuple[int, int]
) -> None:
    def busy(pid: int, seconds: int, line: str) -> ExecutorReport:
        started_at = home.clock.now() - timedelta(seconds=seconds)
        return ExecutorReport(
            pid=pid, state="busy", calls=1, call_id=f"{pid}" * 8, socket="parse.do",
            started_at=started_at, line=line, memory=90 << 20,
        )  # fmt: skip

    idle = ExecutorReport(pid=4444, state="idle", calls=0, memory=90 << 20)
    by_host = {
        "h1": (busy(1111, 2, ""), busy(2222, 300, "shop.py:7 in do"), idle),
        "h2": (busy(3333, 9, "mail.py:4 in do"),),
    }
    store = home.control.store
    for host, executors in by_host.items():
        stores.beat(store, host)
        where = {"network": "shop", "processor": "parse", "agent": host, "deployment": f"on-{host}"}
        store.fleet.place([Create(**where, concurrency=3)], term=None)
        store.fleet.beat_worker(
            WorkerBeat(
                name=f"{host}.worker", **where, pid=1, executors=3, busy=2, restarts=0, cpu_percent=0.0,
                memory=0, commit="", reason="", status=WorkerStatus.RUNNING,
                call_report=CallReport(executors=executors),
            )
        )  # fmt: skip

    async def play(screen: Screen) -> None:
        await select(screen, "hosts", "h1")
        await screen.until_shows("shop.py:7 in do")

        assert re.search(r"parse.do +2{12} +5m +90 MiB .*shop.py:7 in do.*\n.*1{12}", screen.text)
        assert re.search(r"4444 +shop/parse .*idle", screen.text)
        assert "3333" not in screen.text

    home.play(play, size=size)


@SIZES
@pytest.mark.parametrize("sample", [8, 1000])
def test_a_queue_shows_whose_calls_wait_and_names_a_sample(
    failed: Home, size: tuple[int, int], sample: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backlog_tags, "SAMPLE", sample)
    for task, customer in (("parse.do", "ann"), ("mail.do", "bob")):
        socket = failed.control.store.flows.socket(task, "shop")
        options = SendOptions().with_tags({"customer": customer})
        calls.send(failed.control, socket, [calls.json_payload("1")] * 20, options)

    async def play(screen: Screen) -> None:
        await select(screen, "queues", "shop.parse.do")
        await screen.until_shows("customer=ann")

        assert re.search(r"customer=ann +~?20 +100%", screen.text)
        assert ("a sample of 8" in screen.text) == (sample == 8)
        assert "bob" not in screen.text

    failed.play(play, size=size)


def test_an_error_shows_the_releases_of_its_task_and_no_cache_folder(failed: Home) -> None:
    trace = TRACE.format("TypeError").replace("shop.py", f"/cache/{'a' * 40}-project/src/shop.py")
    failure = Failure(type="TypeError", message="bad row", traceback=trace)
    made = stores.finished_commit(
        "f" * 32, socket="parse.do", status=CallStatus.FAILED, failure=failure
    )
    failed.control.store.traffic.recorder.commit([made])

    async def play(screen: Screen) -> None:
        await select(screen, "errors", "TypeError")
        await screen.until_shows('File "src/shop.py", line 1')
        await screen.until_shows("shop@1↑")

    failed.play(play, size=(150, 44))


def test_the_selected_approval_and_run_are_shown_in_a_panel(home: Home) -> None:
    network = stores.shop(processors=(stores.processor("review", "order"),), plugs=())
    stores.apply(home.control.store, network)
    values = {"a" * 32: b'"tea"', "b" * 32: b'"yacht"'}
    home.control.store.traffic.approvals.arrive(
        [approvals.request(id_, value, run_id=id_) for id_, value in values.items()]
    )

    async def play(screen: Screen) -> None:
        def panel() -> str:
            return "".join(line.text for line in screen.main_screen.view.tiles[1].body.lines)

        for view in ("approvals", "runs"):
            screen.main_screen.command_line.run(view)
            await screen.until_shows(f"[2 {view}]")
            await screen.until(panel, "the panel")
            first, second = ("tea", "yacht") if "tea" in panel() else ("yacht", "tea")
            assert first in panel()

            await screen.press("j")
            assert first not in panel()
            await screen.until(lambda value=second: value in panel(), "the other value")

    home.play(play, size=(80, 24))


def test_watching_delivers_no_message(tmp_path: Path, rabbit_url: str) -> None:
    """RabbitMQ counts a message that was read and returned as delivered."""
    network = f"n{new_id()[-8:]}"
    queue = f"{network}.parse.do"
    received: list[Delivery] = []

    async def play(screen: Screen) -> None:
        def has_read() -> bool:
            feeds = getattr(screen.main_screen.view, "_feeds", {})
            return screen.main_screen.view.answered and all(f.is_known for f in feeds.values())

        for command, text in (
            ("tasks", "parse.do"),
            ("runs", "KeyError"),
            ("errors", "KeyError"),
            ("queues /dead", "what they share"),
            ("queues /!dead", "no tags on record"),
            (f"describe queue/{queue}", "held calls"),
        ):
            screen.main_screen.command_line.run(command)
            await screen.until_shows(text)
            await screen.until(has_read, f"the panels of {command}")

    with open_home(tmp_path, FLOWCTL_BROKER=rabbit_url) as home:
        home.apply({**shop(["parse"]), "network": network})
        store = home.control.store
        queues.declare(home.control, queues.specs_of(store.flows.sockets(), store.flows.plugs()))
        failed = stores.finished_commit(
            "f" * 32, run_id="f" * 32, network=network, socket="parse.do",
            status=CallStatus.FAILED, failure=Failure(type="KeyError", message="mug"),
        )  # fmt: skip
        store.traffic.recorder.commit([failed])
        broker = home.control.broker
        stores.enqueue(
            home.control,
            [stores.outgoing("e" * 32, queue), stores.outgoing("f" * 32, f"{queue}.dead")],
        )
        until(lambda: sum(row.total for row in queues.list_queues(home.control)) == 2, "the depths")

        home.play(play, size=(150, 44))

        broker.consume([queue], prefetch=2, on_delivery=received.extend)
        until(lambda: received, "the message is delivered")
        broker.delete_all(queues.every_queue(home.control))

    assert [(one.redelivered, one.deliveries) for one in received] == [(False, 0)]

"""Logs on the screen: merged, followed, searched with what stands around, and never a freeze."""

import json
import re
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.services.logs.log_tail import Tail
from flowctl.services.logs.logs import Filter
from flowctl.tui.views.logs import Logs
from flowctl.tui.widgets.scroll import Scroll
from tests.support import sample_cluster, stores
from tests.support.command import Command
from tests.support.screen import Home, Screen, shop


def record(home: Home, number: int, level: str = "info", text: str = "") -> str:
    at = (home.clock.now() - timedelta(hours=1) + timedelta(milliseconds=number)).isoformat()
    message = text or f"line {number}"
    return json.dumps({"at": at, "level": level, "logger": "x", "message": message}) + "\n"


def write(home: Home, name: str, *lines: str) -> Path:
    file = home.settings.paths.logs / f"{name}.log"
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("a") as stream:
        stream.write("".join(lines))
    return file


@pytest.fixture
def talk(home: Home) -> Home:
    """Two daemons and a worker that said something."""
    numbers = range(0, 200, 2)
    write(home, "agentd-h1", *(record(home, n) for n in numbers))
    write(home, "workers/h1.shop.parse.worker.1", *(record(home, n + 1) for n in numbers))
    write(
        home, "schedulerd",
        record(home, 500, "warning", "agent h2 is suspect"),
        record(home, 501, "error", 'cannot place {"processor": "mail", "cpus": 2}'),
    )  # fmt: skip
    return home


@pytest.mark.slow
def test_all_logs_are_merged_by_time_and_followed(talk: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("cannot place")
        at = [screen.text.index(f"line {n}") for n in (196, 197, 198, 199)]
        assert at == sorted(at)
        assert "following" in screen.text
        assert "live  0 dropped" in screen.text
        write(talk, "schedulerd", record(talk, 600, "info", "all is well again"))
        await screen.until_shows("all is well again")

    talk.play(play)


@pytest.mark.slow
def test_a_line_of_a_task_has_one_level_and_leads_to_its_run(home: Home) -> None:
    home.apply(shop())
    run = "a" * 32
    store = home.control.store
    store.traffic.recorder.commit([stores.finished_commit(run, run_id=run, socket="parse.do")])
    store.tags.add([(run, "order", "4711", "", "shop", "parse.do", run)], stores.NOON)
    logged = {"call": run, "run": run, "socket": "parse.do", "stream": "warning"}
    untagged = logged | {"call": "b" * 32, "run": "b" * 32, "stream": "stdout"}
    for number, (text, fields) in enumerate([("WARNING shop: late", logged), ("hello", untagged)]):
        entry = json.loads(record(home, number, text=text)) | fields
        write(home, "workers/h1.shop.parse.worker.1", json.dumps(entry) + "\n")
    printed = Command(home.folder).ok("logs").out
    assert "parse.do  [order=4711] WARNING shop: late" in printed

    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("W parse.do [order=4711] shop: late")
        assert "> parse.do [run bbbbbbbbbbbb] hello" in screen.text
        await screen.press("enter", "down", "enter")
        await screen.until_shows("run aaaaaaaaaaaa")
        assert screen.main_screen.view.view_name == "trace"

    home.play(play)


@pytest.mark.slow
def test_scrolling_up_keeps_the_position_and_counts_new_lines(talk: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("cannot place")
        await screen.press("pageup")
        before = screen.content()[0]
        write(talk, "schedulerd", *(record(talk, 600 + n, text=f"more {n}") for n in range(3)))
        await screen.until_shows("paused, 3 new below")
        assert screen.content()[0] == before
        await screen.press("G")
        await screen.until_shows("more 2")
        assert "following" in screen.text
        await screen.press("s")
        await screen.until_shows("paused, ")
        await screen.press("g")
        await screen.until_shows("line 0")
        await screen.press("s", "j", "k", "space", "left", "right", "p")
        await screen.until_shows("line 0")

    talk.play(play)


@pytest.mark.slow
def test_the_note_of_a_search_with_context_fits_into_the_frame(talk: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("cannot place")
        await screen.press("s", "/", *"line", "space", *"100", "enter", "ampersand", "ampersand")
        heading = re.compile(r"paused, .* 0 lines/s  live .* /line 100 1 line with .*")
        await screen.until(lambda: heading.search(screen.text), "the note of the search")
        assert "context" in heading.findall(screen.text)[0]

    talk.play(play, size=(100, 30))


@pytest.mark.slow
def test_search_shows_context_lines_and_can_hide_them(talk: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("cannot place")
        await screen.press("/", *"line", "space", *"100", "enter")
        await screen.until_shows("1 line")
        await screen.press("n")
        await screen.until_shows("line 100")
        assert "line 99" in screen.text
        await screen.press("ampersand")
        await screen.until_shows("1 line only")
        assert "line 99" not in screen.text
        await screen.press("ampersand")
        await screen.until_shows("with context")
        assert "line 97" in screen.text
        assert "line 96" not in screen.text
        assert screen.main_screen.view.command().endswith("--grep 'line 100' -C 3")
        await screen.press("ampersand", "N")
        await screen.until_shows("line 110")
        await screen.press("escape")
        await screen.until_gone("/line 100")
        await screen.press("n")
        await screen.until_shows("no match")
        await screen.press("ampersand")
        await screen.until_shows("press / to search first")

    talk.play(play)


@pytest.mark.slow
def test_levels_times_json_wrapping_and_marks(talk: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("cannot place")
        await screen.press("v", "v")
        await screen.until_shows("warning and above")
        assert "line 199" not in screen.text
        await screen.type("/line")
        await screen.press("enter")
        await screen.until_shows("/line 0 lines")
        await screen.press("escape", "v")
        await screen.until_gone("is suspect")
        await screen.press("v")
        await screen.until_shows("line 199")
        await screen.press("t")
        await screen.until_shows("2026-03-29 11:00:00.624")
        await screen.press("t")
        await screen.until_gone("11:00:00")
        await screen.press("t", "J")
        await screen.until_shows('"processor": "mail",')
        await screen.press("J", "w", "m")
        await screen.until_shows("── 12:00:00 ──")
        await screen.press("E")
        await screen.until_gone("line 199")

    talk.play(play)


@pytest.mark.slow
def test_since_is_selected_and_visible_lines_are_copied_and_saved(talk: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("cannot place")
        await screen.press("v", "v", "c")
        await screen.until_shows("copied: 2 lines")
        await screen.press("W")
        await screen.press("ctrl+u")
        target = talk.folder / "saved.txt"
        screen.main_screen.prompt.paste(str(target))
        await screen.press("enter")
        await screen.until_shows("saved to")
        assert "is suspect" in target.read_text()
        await screen.press("v", "v", "apostrophe", *"15m", "enter")
        await screen.until_shows("since 15m")
        await screen.until_gone("line 199")
        assert screen.main_screen.view.command() == "flowctl logs -f --since 15m"

    talk.play(play)


@pytest.mark.slow
def test_logs_of_one_object(talk: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("j", "l")
        await screen.until_shows("processor shop/parse")
        await screen.until_shows("line 199")
        assert "line 198" not in screen.text
        await screen.press("escape")
        await screen.until_shows("3 processors")
        screen.main_screen.command_line.run("logs proc/shop/parse")
        await screen.until_shows("line 199")
        assert "line 198" not in screen.text

    talk.play(play)


@pytest.mark.slow
def test_a_flood_is_dropped_and_counted_and_keys_still_work(talk: Home) -> None:
    lines = [record(talk, 1000 + n, text=f"flood {n} {'x' * 60}") for n in range(20_000)]

    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("cannot place")
        file = write(talk, "agentd-h1", *lines)
        await screen.until_shows("flood 19999")
        left = screen.main_screen.view.dropped  # type: ignore[attr-defined]
        assert left, "however many looks it took to read so many"
        assert f"{left:,} dropped" in screen.text
        for _ in range(3):
            write(talk, file.stem, *lines)
            await screen.press("pageup", "G")
        await screen.until(lambda: screen.main_screen.view.dropped >= left + 20_000, "counted")  # type: ignore[attr-defined]

    talk.play(play)


@pytest.mark.slow
def test_stale_logs_show_their_age(talk: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("8")
        await screen.until_shows("live")
        screen.main_screen.view._feed.stop()  # type: ignore[union-attr]
        screen.clock.pass_by(7)
        screen.main_screen.tick()
        await screen.until_shows("7s behind")

    talk.play(play)


@pytest.mark.slow
def test_a_tail_counts_every_line_once_and_leaves_half_a_line(home: Home) -> None:
    tail = Tail(Filter())
    file = write(home, "agentd-h1", record(home, 1))
    assert [line.text for line in tail.poll(home.control).lines] == ["line 1"]
    with file.open("a") as stream:
        stream.write(record(home, 2) + '{"at": "2026')
    assert [line.text for line in tail.poll(home.control).lines] == ["line 2"]
    file.write_text(record(home, 3))
    assert [line.text for line in tail.poll(home.control).lines] == ["line 3"]
    big = "".join(record(home, n, text="y" * 500) for n in range(10_000))
    with file.open("a") as stream:
        stream.write(big)
    piece = tail.poll(home.control)
    assert piece.came == 10_000
    assert len(piece.lines) + piece.dropped == 10_000


@pytest.mark.slow
def test_p_jumps_to_the_worker_start_and_the_previous_instance(home: Home) -> None:
    name = "h1.shop.parse.worker.1"
    for life in range(3):
        begin = life * 1000
        write(home, "agentd-h1", record(home, begin, text=f"worker {name} started, pid {life}7"))
        words = (record(home, begin + n, text=f"life {life} says {n}") for n in range(1, 60))
        write(home, f"workers/{name}", *words)

    async def play(screen: Screen) -> None:
        await screen.type(f":logs worker/{name}")
        await screen.press("enter")
        await screen.until_shows("life 2 says 59")
        await screen.press("p")
        await screen.until_shows("started, pid 27")
        assert "life 1 says 59" in screen.text  # how the life before ended
        await screen.press("p")
        await screen.until_shows("started, pid 17")
        assert "life 0 says 59" in screen.text
        await screen.press("p", "p")
        await screen.until_shows("no earlier start")
        await screen.press("apostrophe")
        await screen.until_shows("Show logs since")
        await screen.press("escape", "G")
        await screen.until_shows("life 2 says 59")

    home.play(play)


@pytest.mark.slow
def test_p_on_a_worker_opens_its_previous_instance(home: Home) -> None:
    sample_cluster.fill(home.control)
    name = "h1.shop.parse.worker.1"
    lines = [record(home, n, text=f"old {n}") for n in range(60)]
    write(
        home, f"workers/{name}", *lines, *(record(home, n, text=f"new {n}") for n in range(90, 150))
    )
    write(home, "agentd-h1", record(home, 80, text=f"worker {name} started, pid 4"))

    async def play(screen: Screen) -> None:
        await screen.type(":workers /shop.parse")
        await screen.press("enter")
        await screen.until_shows("1 of 5")
        await screen.press("p")
        await screen.until_shows("started, pid 4")
        assert "old 59" in screen.text
        assert "new 149" not in screen.text

    home.play(play)


@pytest.mark.slow
def test_log_view_opened_before_layout_shows_earlier_lines(home: Home) -> None:
    sample_cluster.fill(home.control)
    write(home, "agentd-h1", *(record(home, n, text=f"line {n}") for n in range(200)))

    async def play(screen: Screen) -> None:
        await screen.type(":logs")
        await screen.press("enter")
        view = screen.main_screen.view
        assert isinstance(view, Logs)
        book = view.scroll.book
        await screen.until(lambda: any(line.text == "line 199" for line in book.lines), "all lines")
        late = Scroll()
        late.book = book
        late.lay_out()
        assert late.back_to(re.compile("line 100"))
        await view.scroll.remove()
        await view.mount(late)
        await screen.until_shows("line 100")
        assert "line 95" in screen.text
        assert "line 105" in screen.text
        assert "line 199" not in screen.text

    home.play(play)

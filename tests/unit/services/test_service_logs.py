"""Lines of logs keep their moments and their tracebacks."""

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.services.control import Control, open_control
from flowctl.services.logs import logs
from tests.support import stores

NOW = datetime(2026, 11, 5, 12, tzinfo=UTC)


def record(second: int, message: str, **more: object) -> str:
    import json

    return json.dumps(
        {
            "at": f"2026-11-05T12:00:{second:02}.000+00:00",
            "level": "info",
            "logger": "x",
            "message": message,
        }
        | more
    )


def test_log_records_and_their_continuation_lines() -> None:
    text = "\n".join(
        ["stray", record(1, "one", pid=7), "Traceback ...", record(2, "two", level="error")]
    )
    lines = logs.parse("agentd", text, NOW)
    assert [(line.at.second, line.level, line.text) for line in lines] == [
        (0, "info", "stray"),
        (1, "info", "one pid=7"),
        (1, "info", "Traceback ..."),
        (2, "error", "two"),
    ]


def test_a_traceback_in_a_record_is_lines() -> None:
    lines = logs.parse("agentd", record(1, "it broke", traceback="a\nb"), NOW)
    assert [line.text for line in lines] == ["it broke", "a", "b"]


def test_json_that_is_not_a_record_is_treated_as_text() -> None:
    assert [line.text for line in logs.parse("w", '{"a": 1}\n{broken', NOW)] == [
        '{"a": 1}',
        "{broken",
    ]


def test_logs_of_daemons_and_workers_are_found(tmp_path: Path) -> None:
    (tmp_path / "workers").mkdir()
    for name in ("schedulerd.log", "workers/h.net.p.worker.1.log", "workers/notes.txt"):
        (tmp_path / name).touch()
    assert [logs.source_of(file) for file in logs.files(tmp_path, logs.Filter())] == [
        "schedulerd",
        "h.net.p.worker.1",
    ]


def test_the_logs_of_one_network_are_those_of_its_workers_and_of_the_daemons(
    tmp_path: Path,
) -> None:
    (tmp_path / "workers").mkdir()
    for name in (
        "schedulerd",
        "workers/h.org.shop.p.worker.1",
        "workers/h.org.other.shop.worker.1",
    ):
        (tmp_path / f"{name}.log").touch()
    for is_limited, daemons in ((False, ["schedulerd"]), (True, [])):
        log_filter = logs.Filter(network="shop", only_workers=is_limited)
        found = [logs.source_of(file) for file in logs.files(tmp_path, log_filter)]
        assert found == [*daemons, "h.org.shop.p.worker.1"]


def test_unknown_name_is_reported_with_a_suggestion(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    error = logs.unknown_name_error(control, ["pasre"], [])
    assert error is not None
    assert error.message == 'log "pasre" not found (did you mean "parse"?)'
    assert logs.unknown_name_error(control, ["parse", "parse.rows", "schedulerd"], []) is None


def test_deleted_object_is_found_in_its_log_lines(control: Control) -> None:
    left = [logs.Line(at=NOW, source="old.work", level="print", text="hello")]
    assert logs.unknown_name_error(control, ["old"], left) is None
    assert logs.unknown_name_error(control, ["old", "older"], left) is not None


def test_function_output_belongs_to_its_socket() -> None:
    text = record(1, "hello", call="c1", run="r1", socket="price.total", stream="stdout")
    (line,) = logs.parse("h.shop.price.worker.1", text, NOW)
    assert (line.source, line.level, line.text, line.call_id) == (
        "price.total",
        "print",
        "hello",
        "c1",
    )


def test_name_matches_its_own_lines_and_daemon_lines_about_it(tmp_path: Path) -> None:

    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    (settings.paths.logs / "agentd-h1.log").write_text(
        "\n".join([record(1, "worker of shop/g.deploy1 started"), record(2, "no deployments")])
    )
    workers = settings.paths.logs / "workers"
    workers.mkdir(exist_ok=True)
    (workers / "h1.shop.g.worker.1.log").write_text(record(3, "serves"))
    (workers / "h1.shop.big.worker.1.log").write_text(record(4, "serves as well"))
    with open_control(settings, name="test") as control:
        control.store.migrate()
        lines = logs.read(control, logs.Filter(names=("g",))).rows
    assert [line.text for line in lines] == ["worker of shop/g.deploy1 started", "serves"]


@pytest.mark.slow
def test_a_record_that_is_being_written_is_followed_when_it_is_whole(control: Control) -> None:
    file = control.settings.paths.logs / "schedulerd.log"
    whole = record(1, "ready") + "\n"
    file.touch()
    parts = iter((whole[:40], whole[40:]))

    def write_meanwhile() -> list[logs.Line]:
        with file.open("a") as stream:
            stream.write(next(parts, ""))
        return []

    (line,) = next(logs.follow(control, logs.Filter(), write_meanwhile))
    assert line.text == "ready"


@pytest.mark.slow
def test_lines_are_followed_if_their_run_gets_its_tag_later(control: Control) -> None:
    def line(text: str, run: str) -> logs.Line:
        return logs.Line(at=NOW, source="p.take", level="print", text=text, run_id=run)

    def arrivals() -> Iterator[list[logs.Line]]:
        yield [line("before", "r1"), line("of another run", "r2")]
        control.store.tags.add([("r1", "order", "7", "", "shop", "p.take", "r1")], NOW)
        yield [line("after", "r1")]
        yield [line("last", "r1")]

    batches = logs.follow(control, logs.Filter(tags=("order=7",)), arrivals().__next__)
    assert [found.text for found in next(batches)] == ["before", "after"]
    assert [found.text for found in next(batches)] == ["last"]

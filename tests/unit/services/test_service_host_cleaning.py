"""`flowctl gc` has the agents remove unused images and caches; other requests only list them."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import msgspec
import pytest

from agentd.log_server import LogServer
from flowctl.base import decoding
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.requests import FOR_AGENTS, ImageQuery, Request, RequestKind
from flowctl.model.states import Desired
from flowctl.services.control import Control, open_control
from flowctl.services.maintenance import host_cleaning
from flowctl.services.maintenance.host_cleaning import CACHES, IMAGES, LEAST_AGES
from tests.support import stores
from tests.support.cluster import until
from tests.support.command import Command

WEEK = 7 * 86400.0
Requests = list[tuple[str, float, bool]]
"""The agent, the age, and whether it had to remove the images."""


def beat(control: Control, name: str, engine: str = "podman") -> None:
    stores.beat(control.store, name, resources=Resources(container_engine=engine, cache_shortage=0))


@contextmanager
def poll_requests(
    control: Control, answer: Callable[[list[Request], Control], object]
) -> Iterator[None]:
    """Pass the open requests to `answer` again and again, as an agent does."""
    is_over = threading.Event()

    def poll() -> None:
        with open_control(control.settings, name="agent") as own:
            while not is_over.wait(0.02):
                answer(own.store.requests.open(FOR_AGENTS, own.clock.now()), own)

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


@contextmanager
def agent(
    control: Control, name: str, images: list[str], requests: Requests
) -> Iterator[list[str]]:
    """Run an agent whose host has these unused images; yield its unused folders."""
    folders = ["venvs/old"]

    def find(age: float, is_removal: bool) -> list[str]:
        requests.append((name, age, is_removal))
        return images

    def find_folders(_age: float, is_removal: bool) -> dict[str, int]:
        if "broken" in images:
            raise PermissionError("not yours")
        if is_removal:
            folders.clear()
        return {"venvs/old": 320 << 10}

    beat(control, name)
    logs = control.settings.paths.logs / name
    logs.mkdir()
    server = LogServer(
        lambda: open_control(control.settings, name=name), name, logs=logs, workers=logs,
        find_images=find, find_folders=find_folders,
    )  # fmt: skip
    with poll_requests(control, lambda requests, _: server.set_requests(requests)):
        yield folders


@pytest.mark.slow
def test_all_agents_with_an_engine_remove_their_images(control: Control) -> None:
    requests: Requests = []
    beat(control, "h3", engine="")
    with agent(control, "h1", ["a", "b"], requests), agent(control, "h2", ["a"], requests):
        control.store.fleet.request_agent("h2", Desired.PAUSED)
        assert host_cleaning.collect(control, IMAGES, WEEK) == host_cleaning.Unused(count=3)
        assert sorted(requests) == [("h1", WEEK, True), ("h2", WEEK, True)]
        requests.clear()
        assert host_cleaning.collect(control, IMAGES, 1.0, is_dry_run=True).count == 3
        least = LEAST_AGES[IMAGES]
        assert sorted(requests) == [("h1", least, False), ("h2", least, False)]
    assert control.store.retention.ages() == []


@pytest.mark.slow
def test_a_request_without_an_order_removes_nothing(control: Control) -> None:
    requests: Requests = []
    body = msgspec.json.encode(ImageQuery(images_unused_for=WEEK)).decode()
    with agent(control, "h1", ["a"], requests):
        made = stores.add_request(control.store, RequestKind.UNUSED_IMAGES, body)
        (response,) = until(lambda: control.store.requests.take(made), "an answer")
        control.store.requests.end(made, RequestKind.UNUSED_IMAGES)
    assert decoding.decode(response, host_cleaning.CleaningAnswer).images == ("a",)
    assert requests == [("h1", WEEK, False)]


def test_agents_that_do_not_respond_are_named(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_cleaning, "ANSWER_TIMEOUT", 0.1)
    beat(control, "h1")
    assert host_cleaning.collect(control, IMAGES, WEEK) == host_cleaning.Unused(silent=("h1",))


@pytest.mark.slow
def test_gc_shows_how_many_images_were_removed(control: Control) -> None:
    flowctl = Command(control.settings.paths.data.parent)
    records = ["calls", "events", "samples", "trash", "journal", "values"]
    assert [row["kind"] for row in flowctl.ok("gc", "-o", "json").json["items"]] == records
    requests: Requests = []
    with agent(control, "h1", ["a", "b"], requests):
        rows = flowctl.ok("gc", "-o", "json").json["items"]
        assert [row["kind"] for row in rows] == [*records, "images", "caches"]
        (row,) = flowctl.ok("gc", "images", "--older-than", "7d", "-o", "json").json["items"]
        assert (row["kind"], row["older_than"], row["count"]) == ("images", WEEK, 2)
        flowctl.ok("gc", "--older-than", "7d", "-y")
        flowctl.ok("gc", "-n", "shop")
    assert requests == [("h1", LEAST_AGES[IMAGES], True), ("h1", WEEK, True)]
    assert "images belong to no network" in flowctl("gc", "images", "-n", "shop").err


@pytest.mark.slow
def test_gc_removes_the_caches_of_all_agents_that_can(control: Control) -> None:
    flowctl = Command(control.settings.paths.data.parent)
    stores.beat(control.store, "earlier", resources=Resources())
    with (
        agent(control, "h1", [], []) as first,
        agent(control, "h2", [], []) as second,
        agent(control, "h3", ["broken"], []),
    ):
        listed = flowctl.ok("gc", "caches", "--dry-run", "-o", "json")
        table = flowctl.ok("gc", "caches", "--dry-run").out
        assert first == second == ["venvs/old"]
        removed = flowctl.ok("gc", "caches", "-o", "json")
        assert first == second == []

    for result in (listed, removed):  # the agents share one cache
        (row,) = result.json["items"]
        assert (row["kind"], row["count"], row["size"]) == (CACHES, 1, 320 << 10)
        assert row["older_than"] == 1.0
        assert "@" in row["who"]
        assert "earlier did not report unused caches" in result.err
        assert "cannot remove unused caches on h3: not yours" in result.err
    assert " ".join(table.split()).endswith("caches all unused all agents 1 320 KiB")
    assert "caches belong to no network" in flowctl("gc", "caches", "-n", "shop").err

"""What commands report of a real cluster is what it does."""

import os
import signal
from collections.abc import Iterator

import pytest

from tests.support.cluster import until
from tests.support.command import Command
from tests.support.freezing import freeze

RECIPE = """
version: 1
network: shop
processors:
  words:
    source: {code: "def shout(text): return text.upper()"}
    sockets: {shout: shout}
  off:
    enabled: false
    source: {code: "def take(text): return text"}
    sockets: {take: take}
"""


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Command]:
    """A scheduler and two agents, with the recipe applied."""
    command = Command(tmp_path_factory.mktemp("live"))
    try:
        command.ok("up", "-d", "--agents", "2", "--cpus", "2")
        answer = command("apply", "-", "--wait", "--timeout", "120s", stdin=RECIPE)
        assert "off: stopped; words: running" in answer.err
        yield command
    finally:
        command.close()


def agents(live: Command) -> dict[str, str]:
    """Return what the agents are."""
    items = live.ok("ls", "agents", "-o", "json").json["items"]
    return {item["name"]: item["status"] for item in items}


def test_up_restarts_stopped_agents(live: Command) -> None:
    live.ok("agent", "stop", "a2")
    assert "ready: a scheduler and 2 agents (a1, a2)" in live.ok("up", "-d").err
    assert agents(live) == {"a1": "running", "a2": "running"}, "although a2 was ending still"
    live.ok("agent", "stop", "a2")
    until(lambda: agents(live)["a2"] == "stopped", "the agent has ended")
    assert "it accepts new work when it is started" in live.ok("agent", "resume", "a2").err
    live.ok("agent", "stop", "a2")
    assert "ready: a scheduler and 2 agents (a1, a2)" in live.ok("up", "-d").err
    assert agents(live) == {"a1": "running", "a2": "running"}


def test_up_lists_agents_that_accept_no_work(live: Command) -> None:
    live.ok("agent", "drain", "a1")
    assert "accepts no new work until you run: flowctl agent resume a1" in live.ok("up", "-d").err
    live.ok("agent", "resume", "a1")


def test_changes_report_the_processor_status(live: Command) -> None:
    refused = live("start", "off", "--wait")
    assert refused.code == 5
    assert "off is disabled" in refused.err
    # The drain of an earlier test may have begun to move it.
    live.ok("wait", "processor", "words", "--timeout", "120s")
    live.ok("call", "words.shout", '"hi"', "--timeout", "120s")
    assert "words is running, concurrency 1 of 1" in live.ok("start", "words").err
    assert "words: paused" in live.ok("pause", "words", "--wait", "--timeout", "120s").err
    resumed = live.ok("resume", "words", "--wait", "--timeout", "120s").err
    assert resumed.endswith("words: running\n")
    assert "off scaled to concurrency 2; off is stopped" in live.ok("scale", "off=2").err
    assert "words: stopped" in live.ok("stop", "words", "--wait", "--timeout", "120s").err
    assert "processor words is stopped" in live.ok("restart", "words").err
    call = live.ok("replay", finished_call(live))
    assert "not processed yet: words is stopped" in call.err
    live.ok("schedule", "set", "words.shout", "--every", "1h", "--payload", '"due"')
    assert "not processed yet: words is stopped" in live.ok("schedule", "fire", "words.shout").err
    assert live.ok("start", "words", "--wait", "--timeout", "120s").err.endswith("words: running\n")
    assert live.ok("result", call.out.strip(), "--wait", "--timeout", "120s").out == '"HI"\n'


def finished_call(live: Command) -> str:
    """Return a call that was made before the processor was stopped."""
    return live.ok("ls", "calls", "--status", "finished", "-o", "name").out.split()[0]


@pytest.mark.parametrize("network", ["shop", "desk"])
def test_apply_waits_until_a_running_worker_uses_a_new_plug(live: Command, network: str) -> None:
    """Else the results of the next calls would not be sent on."""
    live.ok("apply", "-", "--wait", "-y", "--force", stdin=RECIPE)  # removes a plug with a message
    (worker,) = live.ok("ls", "workers", "-n", "shop", "-o", "json").json["items"]
    if network == "shop":
        recipe = f"{RECIPE}plugs: [words.shout -> off.take]"
    else:
        recipe = f"{RECIPE.replace('shop', network)}plugs: [shop/words.shout -> off.take]"
        live.ok("apply", "-", "--wait", "-y", stdin=recipe.partition("plugs")[0])
    freeze(worker["pid"])
    try:
        answer = live("apply", "-", "--wait", "-y", "--timeout", "1s", stdin=recipe)
    finally:
        os.kill(worker["pid"], signal.SIGCONT)
    assert answer.code != 0
    assert "the workers of words have not read the change yet" in answer.err
    live.ok("apply", "-", "--wait", "-y", stdin=recipe)
    live.ok("call", "shop/words.shout", '"a"')
    queue = "shop.words.shout-off.take" if network == "shop" else "desk.shop.words.shout-off.take"
    until(lambda: ready(live, network).get(queue) == 1, "the result is sent on")


def ready(live: Command, network: str) -> dict[str, int]:
    """Return the number of waiting messages by queue."""
    items = live.ok("ls", "queues", "-n", network, "-o", "json").json["items"]
    return {item["name"]: item["ready"] for item in items}

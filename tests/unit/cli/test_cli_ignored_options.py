"""An option that does not fit the others is honoured, warned of or refused, but never dropped."""

from pathlib import Path

import pytest

from flowctl.base import exit_codes
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import AgentStatus, CallStatus
from flowctl.services.cluster import fleet
from flowctl.services.control import Control
from tests.support import stores
from tests.support.command import Command

ENDED = "a" * 32


@pytest.fixture
def flowctl(control: Control, tmp_path: Path) -> Command:
    stores.apply(control.store, stores.shop())
    control.store.traffic.recorder.commit([stores.finished_commit(ENDED)])
    return Command(tmp_path)


def test_delete_refuses_filters_with_names(flowctl: Command, control: Control) -> None:
    for option in ("--before=30d", "--since=1h", "--processor=parse"):
        refused = flowctl("delete", "processor", "store", option, "-y")
        assert "do not apply to named objects" in refused.err
    assert control.store.flows.processor("store", "shop")


def test_an_empty_id_does_not_delete_all_calls(flowctl: Command, control: Control) -> None:
    for words in (["call", ""], ["call/"], ["call", "", ENDED]):
        assert "which call?" in flowctl("delete", *words, "-y").err
    assert control.store.traffic.calls.count(CallFilter()) == 1


def test_an_account_for_one_network_does_not_get_all(flowctl: Command) -> None:
    refused = flowctl("user", "update", "ana", "-n", "shop", "--all-networks")
    assert "give -n or --all-networks, not both" in refused.err


@pytest.mark.parametrize("command", ["user add", "user update", "token add"])
def test_several_apps_of_a_login_need_commas(flowctl: Command, command: str) -> None:
    refused = flowctl(*command.split(), "ci", "--app", "shop", "--app", "mail")
    assert "separate the names with commas: --app shop,orders" in refused.err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "warning"),
    [
        ("send store.save --each --arg x=1", "--each has no effect with --arg"),
        ("delete calls --purge -y", "--purge has no effect on calls"),
        ("ls processor store --watch", "--watch has no effect on a named object"),
        ("get processor store --watch", "--watch has no effect on a named object"),
        ("ls calls -u --status failed", "--status failed has no effect with --unfinished"),
        ("errors retry --all --text", "--text has no effect without --input"),
        ("history 1 --mine", "--mine has no effect with an ID"),
        ("resume agent h1 --wait", "--wait has no effect on `resume agent`"),
        ("ui --port 8000", "--port has no effect without --serve"),
    ],
)
def test_an_unused_option_is_named(
    flowctl: Command, control: Control, command: str, warning: str
) -> None:
    stores.beat(control.store, "h1")
    assert f"warning: {warning}\n" in flowctl(*command.split()).err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "warning", "needed"),
    [
        ("logs --around 2", "--around has no effect without --grep", "--grep=price"),
        ("tree --users", "--users has no effect without a name", "processor/store"),
    ],
)
def test_an_option_is_named_only_without_what_it_needs(
    flowctl: Command, command: str, warning: str, needed: str
) -> None:
    assert f"warning: {warning}\n" in flowctl.ok(*command.split()).err
    assert "has no effect" not in flowctl.ok(*command.split(), needed).err


@pytest.mark.slow
def test_a_cockpit_for_this_machine_warns_that_it_has_no_tls(flowctl: Command) -> None:
    process = flowctl.begin("ui", "--serve", "--certificate", "c", "--key", "k", "--behind-proxy")
    assert process.stdout is not None
    try:
        assert process.stdout.readline().startswith("http://")
    finally:
        process.terminate()
        _, printed = process.communicate()
    for option in ("--certificate", "--key", "--behind-proxy"):
        assert f"warning: {option} has no effect without --host" in printed


@pytest.mark.slow
def test_the_stop_of_an_agent_is_awaited(flowctl: Command, control: Control) -> None:
    stores.beat(control.store, "h1")
    assert "its stop was cancelled" in fleet.check_stopped(control, "h1").sentence
    late = flowctl("stop", "agent", "h1", "--wait", "--timeout", "1s")
    assert late.code == exit_codes.TIMEOUT, late
    assert "waiting: agent h1 is" in late.err
    control.store.fleet.mark_agents(["h1"], AgentStatus.STOPPED, term=None)
    assert "agent h1 is stopped" in flowctl.ok("stop", "agent", "h1", "--wait").err


@pytest.mark.slow
def test_asynchronous_calls_of_each_line_print_their_ids(flowctl: Command) -> None:
    sent = flowctl.ok("call", "store.save", "--each", "--async", "-o", "json", stdin="1\n2\n")
    queued = flowctl.ok("queue", "peek", "store.save", "-o", "json")
    ids = [item["id"] for item in sent.json["items"]]
    assert len(ids) == 2
    assert [item["id"] for item in queued.json["items"]] == ids


@pytest.mark.slow
def test_a_status_selects_among_the_unfinished_calls(flowctl: Command, control: Control) -> None:
    running = stores.call("b" * 32, status=CallStatus.RUNNING, finished_at=None)
    received = stores.call("c" * 32, status=CallStatus.RECEIVED, finished_at=None)
    control.store.traffic.recorder.begin([running, received])

    def listed(*options: str) -> set[str]:
        items = flowctl.ok("ls", "calls", "-u", *options, "-o", "json").json["items"]
        return {item["id"] for item in items}

    assert listed() == {running.id, received.id}
    assert listed("--status", "running") == {running.id}

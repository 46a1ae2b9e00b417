"""What a token permits: the same in a browser and over HTTP."""

from collections.abc import Callable
from typing import Any

import pytest

from flowctl.errors import Denied, InvalidInput, NotFound, StateDenied, StateUnavailable
from flowctl.features.monitoring.services import overview
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.access import Role, Token
from flowctl.model.networks.flow import Task
from flowctl.model.states import Desired
from flowctl.output.presenters import kinds
from flowctl.services import change_log
from flowctl.services.access import tokens  # fmt: skip
from flowctl.services.calls import calls
from flowctl.services.cluster import fleet, processors
from flowctl.services.control import Control
from flowctl.services.logs import logs
from flowctl.services.networks import networks, recipe_reading, recipes, sockets, undo
from flowctl.services.queues import queues, trash
from flowctl.services.records import call_changes
from flowctl.tui.core.background_reads import FeedReading, Link
from tests.support.stores import NOON, apply, beat, shop

Act = Callable[[Control], Any]


@pytest.fixture
def control(control: Control) -> Control:
    for name in ("shop", "mail"):
        apply(control.store, shop(name=name))
    return control


def token(role: Role, *networks: str) -> Token:
    return Token(
        name="ana", role=role, networks=networks, created_by="bo", created_at=NOON, expires_at=None
    )


def send(control: Control) -> None:
    calls.send(control, sockets.find(control, "shop/parse.rows"), [calls.json_payload("1")])


def remove(control: Control) -> None:
    networks.delete(control, "shop", force=True)


def drain(control: Control) -> None:
    beat(control.store, "h1")
    fleet.request_agent(control, "h1", Desired.PAUSED)


CHANGES: list[tuple[Role, Act]] = [
    (Role.OPERATOR, send),
    (Role.OPERATOR, lambda control: processors.request(control, "shop/parse", Desired.PAUSED)),
    (Role.OPERATOR, lambda control: processors.scale(control, "shop/parse", "+1")),
    (Role.OPERATOR, lambda control: processors.restart(control, "shop/parse")),
    (Role.OPERATOR, lambda control: queues.purge(control, "shop.parse.rows")),
    (Role.OPERATOR, lambda control: call_changes.delete(control, CallFilter(network="shop"))),
    (Role.OPERATOR, trash.empty),
    (Role.OPERATOR, drain),
    (Role.DEVELOPER, remove),
    (Role.ADMIN, lambda control: tokens.add(control, "other", Role.ADMIN)),
]
ORDER = (Role.VIEWER, Role.OPERATOR, Role.DEVELOPER, Role.ADMIN)


@pytest.mark.slow
@pytest.mark.parametrize(("needed", "act"), CHANGES)
def test_a_change_needs_the_right_that_its_kind_needs(
    control: Control, needed: Role, act: Act
) -> None:
    for role in ORDER[: ORDER.index(needed)]:
        with pytest.raises(Denied, match=f"token ana .{role}. has no right"):
            act(control.limit_to(token(role)))
    act(control.limit_to(token(needed)))


def test_a_token_changes_only_its_networks(control: Control) -> None:
    limited = control.limit_to(token(Role.ADMIN, "shop"))
    processors.request(limited, "parse", Desired.PAUSED)
    with pytest.raises(NotFound):
        processors.request(limited, "mail/parse", Desired.PAUSED)
    for act in (
        lambda: recipes.apply(
            limited, recipes.plan(limited, recipe_reading.from_spec(shop(name="new")))
        ),
        lambda: tokens.add(limited, "other", Role.ADMIN),
        lambda: tokens.add(limited, "other", Role.VIEWER, ["shop"]),
        lambda: fleet.request_agent(limited, "host", Desired.STOPPED),
    ):
        with pytest.raises(Denied, match=r"in (network new|all networks)"):
            act()
    assert control.store.flows.processor("parse", "mail").requested_status is Desired.RUNNING


def test_a_change_of_queues_is_recorded_in_their_network(control: Control) -> None:
    calls.send(control, sockets.find(control, "mail/parse.rows"), [calls.json_payload("1")])
    ana = control.limit_to(token(Role.OPERATOR, "shop", "mail")).for_user("ui", "purge")
    assert queues.purge(ana, "mail.parse.rows", for_good=True) == 1
    assert change_log.history(control)[0].network == "mail"


def test_queues_of_other_networks_are_not_found(control: Control) -> None:
    for network in ("shop", "mail"):
        socket = sockets.find(control, f"{network}/parse.rows")
        calls.send(control, socket, [calls.json_payload("1")])
    limited = control.limit_to(token(Role.ADMIN, "shop"))
    assert {row.network for row in queues.list_queues(limited)} == {"shop"}
    assert len(queues.peek(limited, queues.find(limited, "parse.rows"))) == 1
    with pytest.raises(Denied):
        queues.peek(limited, "mail.parse.rows")
    with pytest.raises(NotFound):
        queues.find(limited, "mail.parse.rows")


def test_a_limited_token_sees_hosts_but_cannot_change_them(control: Control) -> None:
    beat(control.store, "h1")
    fleet.request_agent(control, "h1", Desired.PAUSED)
    limited = control.limit_to(token(Role.ADMIN, "shop"))
    for kind in ("agent", "node", "scheduler"):
        assert kinds.page(limited, kind).names == kinds.page(control, kind).names
    assert kinds.sheet(limited, "agent", "h1")
    assert [agent.name for agent in overview.read(limited).agents] == ["h1"]
    events = limited.store.events.list(kind="agent")
    assert events
    assert events == control.store.events.list(kind="agent")
    with pytest.raises(Denied, match="in all networks"):
        fleet.request_agent(limited, "h1", Desired.RUNNING)


def test_a_change_is_recorded_and_undone_as_that_of_the_token(control: Control) -> None:
    ana = control.limit_to(token(Role.OPERATOR, "shop")).for_user("ui", "scale")
    processors.scale(ana, "parse", "3")
    processors.scale(control.for_user("cli", "scale"), "shop/parse", "4")
    assert [entry.who for entry in change_log.history(control)][-1] == "ana (token)"
    assert [entry.action for entry in undo.due(ana).entries] == ["scale"]
    assert undo.due(ana).entries[0].who == "ana (token)"


def test_logs_of_daemons_are_not_shown_to_a_limited_user(control: Control) -> None:
    limited = control.limit_to(token(Role.VIEWER, "shop"))
    sources = ("agentd-vm", "vm.shop.parse.worker.1", "vm.mail.parse.worker.1")
    lines = [logs.Line(at=NOON, source=source, level="info", text="") for source in sources]
    assert [line.source for line in logs.visible(limited, lines)] == ["vm.shop.parse.worker.1"]
    assert logs.visible(control, lines) == lines
    assert logs.restrict_filter(limited, logs.Filter()).network == "shop"
    with pytest.raises(NotFound):
        logs.restrict_filter(limited, logs.Filter(network="mail"))
    with pytest.raises(InvalidInput, match="several networks"):
        logs.restrict_filter(control.limit_to(token(Role.VIEWER, "shop", "mail")), logs.Filter())


def test_a_reset_without_an_override_is_recorded(control: Control) -> None:
    """It replaces the workers."""
    task = Task(processor="parse", name="rows", module="m", source="")
    control.store.flows.save_tasks("shop", "parse", [task])
    sockets.override(control.for_user("cli"), "shop/parse.rows", "")
    assert change_log.history(control)[0].objects == ("processor/parse",)


def test_the_cockpit_does_not_take_a_refusal_for_an_outage() -> None:
    assert FeedReading(error=StateDenied("refused")).link(NOON, 1.0) is Link.FAILED
    assert FeedReading(error=StateUnavailable("silent")).link(NOON, 1.0) is Link.LOST

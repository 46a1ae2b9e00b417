"""Alerts and their rules, on both databases: raised once, cleared once, each with an event."""

import pytest

from flowctl.errors import Conflict
from flowctl.model.cluster.alerts import Alert
from flowctl.state.store import Store
from tests.support.stores import NOON


def alert(rule: str, network: str = "shop") -> Alert:
    return Alert(
        rule=rule, kind="queue", network=network, object="shop.parse.rows", severity="warning",
        at=NOON, value=12.5, sentence="queue shop.parse.rows: ready is 12",
    )  # fmt: skip


def test_an_alert_is_raised_once_and_cleared_once(store: Store) -> None:
    store.alerts.change([alert("deep"), alert("old")], [])
    store.alerts.change([alert("deep")], [])
    assert store.alerts.list() == [alert("deep"), alert("old")]
    store.alerts.change([], [alert("deep")])
    store.alerts.change([], [alert("deep")])
    assert store.alerts.list() == [alert("old")]
    reported = [(event.action, event.note) for event in store.events.list(kind="alert")]
    assert reported == [
        ("raised", "queue shop.parse.rows: ready is 12"),
        ("raised", "queue shop.parse.rows: ready is 12"),
        ("cleared", "deep"),
    ]


def test_a_channel_gets_the_active_alerts_and_later_changes(store: Store) -> None:
    store.scheduling.acquire("me", 60)
    term = store.scheduling.lease().term
    store.alerts.change([alert("over"), alert("deep")], [])
    store.alerts.change([], [alert("over")])
    assert store.alerts.position("mail") is None
    start, _ = store.alerts.add_channel("mail", term=term)
    store.alerts.add_channel("chat", term=term)
    store.alerts.change([], [alert("deep")])
    began, ended = store.alerts.changes("mail", start, 10)
    assert (began.alert, began.has_ended, ended.has_ended) == (alert("deep"), False, True)
    store.alerts.advance("mail", began.id, ended.id, term=term)
    assert store.alerts.position("mail") == (began.id, ended.id)
    with pytest.raises(Conflict):
        store.alerts.advance("mail", ended.id, ended.id, term=term + 1)


def test_last_written_rules_are_returned(store: Store) -> None:
    assert store.alerts.rulebook() == ""
    store.alerts.write("[a]\n")
    store.alerts.write('[b]\nabove = "ü"\n')
    assert store.alerts.rulebook() == '[b]\nabove = "ü"\n'

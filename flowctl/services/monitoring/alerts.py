"""Active alerts, and the alert rules, which all schedulers share."""

from __future__ import annotations

from flowctl.errors import Malformed, Misconfigured, NotFound
from flowctl.model.cluster.alerts import Alert, Rule
from flowctl.planning.alert_rules import FILE, rules_of
from flowctl.services import change_log
from flowctl.services.control import Control
from flowctl.services.object_names import scope


def list_alerts(control: Control, network: str = "") -> list[Alert]:
    """Return the active alerts of a network and of the hosts, or all."""
    chosen = scope(control, network)
    return [
        alert
        for alert in control.store.alerts.list()
        if alert.network in ("", chosen) or not chosen
    ]


def find(control: Control, name: str) -> Alert:
    """Return one alert.

    Raises:
        NotFound: there is no active alert with this name.
    """
    for alert in control.store.alerts.list():
        if alert.name == name:
            return alert
    raise NotFound("alert", name, remedy="flowctl alerts")


def rules(control: Control) -> tuple[Rule, ...]:
    """Return the rules in effect."""
    return rules_of(control.store.alerts.rulebook())


def text(control: Control) -> str:
    """Return the text of the custom rules."""
    return control.store.alerts.rulebook()


def write(control: Control, rules_text: str, file: str = FILE) -> tuple[Rule, ...]:
    """Replace the custom rules, and return the rules now in effect.

    Raises:
        Malformed: the text is invalid; nothing is changed.
    """
    control.may_write()
    try:
        found = rules_of(rules_text, file)
    except Misconfigured as error:
        raise Malformed(error.message, remedy=error.remedy) from error
    control.store.alerts.write(rules_text)
    changed = "the default rules" if not rules_text.strip() else f"{len(found)} rules"
    change_log.note(control, "alerts", "flowctl alerts set", ("alerts",), changed)
    return found

"""Active alerts, the alert rules, which all schedulers share, and tests of the channels."""

from flowctl.errors import Malformed, Misconfigured, NotFound, TimedOut, Unavailable
from flowctl.features.alerts.rules.alert_rules import FILE, NO_PROGRESS, rules_of
from flowctl.model.addresses import address_prefix
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.alerts import Alert, ChannelQuery, ChannelReport, ChannelResult, Rule
from flowctl.model.cluster.requests import RequestKind
from flowctl.services.control import Control
from flowctl.services.daemon_requests import OpenRequest
from flowctl.services.object_names import scope
lazy from flowctl.planning import findings
lazy from flowctl.services import change_log
lazy from flowctl.services.cluster import fleet

TEST_TIMEOUT = 45.0
"""Seconds for which the scheduler waits for a channel in a test."""
_ACCEPT_TIMEOUT = 20.0
"""Seconds for the scheduler to accept a test, and to respond after it."""


def list_alerts(control: Control, network: str = "") -> list[Alert]:
    """Return the active alerts of a network and of the hosts, or all."""
    chosen = scope(control, network)
    return [
        alert
        for alert in control.store.alerts.list()
        if alert.network in ("", chosen) or not chosen
    ]


def list_stalls(control: Control, network: str = "") -> list[Alert]:
    """Return the alerts about stalled processors of a network, or of all.

    The list is empty if no scheduler keeps them up to date.
    """
    stalls = [alert for alert in list_alerts(control, network) if alert.rule == NO_PROGRESS]
    return stalls if stalls and fleet.leader(control) else []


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
    effective_rules = _parse(rules_text, file)
    control.store.alerts.write(rules_text)
    changed = "the default rules" if not rules_text.strip() else f"{len(effective_rules)} rules"
    change_log.note(control, "alerts", "flowctl alerts set", ("alerts",), changed)
    return effective_rules


def changes_others(control: Control, network: str, rules_text: str, file: str) -> bool:
    """Return whether `write` would change a rule that may concern another network than this one."""
    changed = set(rules(control)) ^ set(_parse(rules_text, file))
    return not all(rule.objects.startswith(address_prefix(network)) for rule in changed)


def _parse(rules_text: str, file: str) -> tuple[Rule, ...]:
    try:
        return rules_of(rules_text, file)
    except Misconfigured as error:
        raise Malformed(error.message, remedy=error.remedy) from error


def try_channels(control: Control, pattern: str = "") -> tuple[ChannelResult, ...]:
    """Let the leading scheduler send a test message to its channels.

    Only those whose name or address contains `pattern` get it.

    Raises:
        Misconfigured: it has no channel.
        NotFound: none matches.
        TimedOut, Unavailable: no scheduler responds.
    """
    control.may_write(Right.OPERATE)
    leader = fleet.leader(control)
    if leader is None:
        remedy = findings.no_scheduler(fleet.agents(control)).remedy
        raise Unavailable("no scheduler is running, so no alerts are sent", remedy=remedy)
    report = _request_test(control, ChannelQuery(pattern), leader.holder)
    if not report.known:
        raise Misconfigured(
            f"scheduler {leader.holder} has no channel for alerts",
            remedy="flowctl alerts set-channel NAME",
        )
    if not report.results:
        raise NotFound("channel", pattern, remedy=f"the channels are {', '.join(report.known)}")
    return report.results


def _request_test(control: Control, query: ChannelQuery, leader: str) -> ChannelReport:
    store = control.store
    remaining = TEST_TIMEOUT + _ACCEPT_TIMEOUT

    with OpenRequest(
        store,
        control.clock,
        RequestKind.CHANNEL_TEST,
        query,
        ChannelReport,
        lifetime=_ACCEPT_TIMEOUT + remaining,
        requester=control.who,
    ) as request:
        reports = request.wait(bool, _ACCEPT_TIMEOUT)
        if not store.requests.is_accepted(request.id):
            raise Unavailable(
                f"scheduler {leader} did not accept the test within {_ACCEPT_TIMEOUT:g} s",
                remedy="check that it runs: flowctl ls schedulers",
            )

        if not reports:
            reports = request.wait(bool, remaining)

    if not reports:
        raise TimedOut(f"scheduler {leader} did not finish the test", remedy="flowctl status")
    return reports[0]

"""The message that reports a group of begins and ends of alerts to people. Pure."""

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime

from msgspec import Struct

from flowctl.base.text.formatting import age, first_of, one_line, plural, printable
from flowctl.model.addresses import address_of, queue_prefix
from flowctl.model.cluster.alerts import Alert, AlertChange
from flowctl.services.access.redaction import Redactor

_LONGEST_LINE = 300
_LONGEST_SERVER_LINE = 1200
"""Alerts about servers may end with a command and its risk, which must arrive whole."""
_LONGEST_SUBJECT = 150
CHAT_LIMIT = 3000
"""Characters of the listed alerts in a chat message: Slack splits texts above 4,000."""
_CHAT_ESCAPES = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;", "`": "'"})


class ReportedAlert(Struct, frozen=True, kw_only=True):
    """An alert in a message, after its last change."""

    status: str
    """`began` or `ended`."""
    rule: str
    severity: str
    kind: str
    network: str
    object: str
    text: str
    began_at: datetime
    ended_at: datetime | None
    begins: int
    """How often it began since the last message; 0 in a reminder."""


class AlertMessage(Struct, frozen=True):
    """A message, as sockets receive it."""

    subject: str
    text: str
    alerts: Sequence[ReportedAlert]


def compose(changes: Iterable[AlertChange], cluster: str) -> AlertMessage:
    """Return the message about these changes: each alert once, active and critical ones first."""
    # The alphabet gives the order: `began` before `ended`, `critical` before `warning`.
    alerts = sorted(
        _fold(changes),
        key=lambda alert: (alert.status, alert.severity, alert.rule, _object_address(alert)),
    )
    subject = one_line(printable(f"[{cluster}] {_summary(alerts)}"), _LONGEST_SUBJECT)
    return AlertMessage(subject, "".join(f"{_line(alert)}\n" for alert in alerts), alerts)


def compose_test(requester: str, cluster: str, now: datetime) -> AlertMessage:
    """Return a message like any other, about an alert that has begun and ended."""
    alert = Alert(
        rule="test",
        kind="adaptor",
        network="",
        object="flowctl alerts test",
        severity="warning",
        at=now,
        value=0.0,
        sentence=f"{requester or 'a user'} tests this channel; nothing is wrong",
    )
    changes = [AlertChange(id=0, at=now, has_ended=ended, alert=alert) for ended in (False, True)]
    return compose(changes, cluster)


def chat_text(message: AlertMessage) -> str:
    """Return a message for Slack and Mattermost, in which no text of users is markup or a mention.

    Mattermost has other markup than Slack and cannot turn it off; both leave a block of code as it
    is.
    """
    lines = []
    size = 0
    for alert in message.alerts:
        line = _line(alert).translate(_CHAT_ESCAPES)
        if (size := size + len(line) + 1) > CHAT_LIMIT:
            break
        lines.append(line)
    if rest := Counter(f"{alert.rule} {alert.status}" for alert in message.alerts[len(lines) :]):
        counts = one_line(printable(first_of([f"{n} {what}" for what, n in rest.items()], 8)), 150)
        lines.append(
            f"{rest.total()} more: {counts}; see flowctl events alert".translate(_CHAT_ESCAPES)
        )
    title = message.subject.translate(_CHAT_ESCAPES)
    return "\n".join((f"`{title}`", "```", *lines, "```"))


def _fold(changes: Iterable[AlertChange]) -> Iterable[ReportedAlert]:
    """Return each alert once, as it is after its last change."""
    latest: dict[tuple[str, ...], ReportedAlert] = {}
    redactor = Redactor()

    for change in changes:
        alert = change.alert
        key = (alert.rule, alert.kind, alert.network, alert.object)

        # Further lines are tracebacks. Passwords are removed before the cut, which could hide what
        # marks them.
        longest = _LONGEST_SERVER_LINE if alert.kind in ("server", "database") else _LONGEST_LINE
        text = one_line(redactor.text(printable(one_line(alert.sentence, 5000))), longest)

        has_begun = not (change.has_ended or change.is_reminder)
        latest[key] = ReportedAlert(
            status="ended" if change.has_ended else "began",
            rule=alert.rule,
            severity=alert.severity,
            kind=alert.kind,
            network=alert.network,
            object=alert.object,
            text=text,
            began_at=alert.at,
            ended_at=change.at if change.has_ended else None,
            begins=(latest[key].begins if key in latest else 0) + has_begun,
        )

    return latest.values()


def _object_address(alert: ReportedAlert) -> str:
    is_complete = not alert.network or alert.object.startswith(queue_prefix(alert.network))
    return alert.object if is_complete else address_of(alert.network, alert.object)


def _verb(alert: ReportedAlert) -> str:
    if alert.ended_at:
        return "began and ended" if alert.begins else "ended"
    return "began" if alert.begins else "continued"


def _summary(alerts: Sequence[ReportedAlert]) -> str:
    is_critical = any(alert.severity == "critical" and not alert.ended_at for alert in alerts)
    mark = "CRITICAL: " if is_critical else ""
    if len(alerts) == 1:
        return f"{mark}{alerts[0].rule} {_verb(alerts[0])}: {_object_address(alerts[0])}"
    counts = [f"{plural(n, 'alert')} {verb}" for verb, n in Counter(map(_verb, alerts)).items()]
    rules = first_of(list(dict.fromkeys(alert.rule for alert in alerts)))
    return f"{mark}{', '.join(counts)}: {rules}"


def _line(alert: ReportedAlert) -> str:
    when = f"{(alert.ended_at or alert.began_at).astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
    if alert.ended_at:
        when += f" after {age(alert.began_at, alert.ended_at)}"
    if alert.begins > 1:
        when += f", began {alert.begins} times"
    what = one_line(printable(f"{alert.severity} {alert.rule}"), _LONGEST_SUBJECT)
    return f"{_verb(alert).upper()} {what} ({when}): {alert.text}"

"""The alert rules: the defaults, the parser of custom ones (TOML), and the messages of alerts.

[queue-deep]              # changes a default rule, or adds a new one
kind = "queue"
metric = "ready"
above = "10k"
hold = "1m"
objects = "shop/*"

[host-disk]
enabled = false
"""

from collections.abc import Mapping
from typing import Any

from msgspec import structs

from flowctl.base.config import toml_source
from flowctl.base.config.toml_source import Written
from flowctl.base.text.formatting import count, duration, number_of, plural, size
from flowctl.model.addresses import address_of, queue_prefix
from flowctl.model.cluster.alerts import METRICS, Rule
from flowctl.model.cluster.backups import MISSED
from flowctl.model.networks.naming import nearest
from flowctl.planning.findings import WAITING

FILE = "alerts.toml"
SEVERITIES = ("warning", "critical")
QUEUE_FULL = "queue-full"
NO_PROGRESS = "no-progress"
"""The rule for stalled processors; `flowctl status` fails while one of its alerts is active."""
SERVER_MISSING = "server-missing"
"""The same for members of the servers."""
STRANDED_CALLS = "stranded-calls"
"""The same for calls whose messages RabbitMQ keeps for a consumer on a node that has died."""
STRANDED_MESSAGES = "stranded-messages"
"""The rule for other such messages, whose calls may have ended."""
MOST_LAG = 32 * 2**20
"""Bytes; a switch to the next file of the write-ahead log alone can add 16 MiB for a moment."""

DEFAULTS = (
    Rule(name="dead-letters", kind="queue", metric="dead", above=0),
    Rule(name="queue-deep", kind="queue", metric="ready", above=10_000, hold=60),
    Rule(name="queue-growing", kind="queue", metric="growing", above=600),
    Rule(name=QUEUE_FULL, kind="queue", metric="full_in", below=300, severity="critical"),
    Rule(
        name="no-worker", kind="processor", metric="running", below=1, hold=30, severity="critical"
    ),
    Rule(name="failing", kind="processor", metric="failures", above=10),
    Rule(name="attempts-failing", kind="task", metric="failing_attempts", above=2, hold=60),
    Rule(name="failed-runs", kind="network", metric="unhandled", above=0),
    Rule(
        name=NO_PROGRESS, kind="processor", metric="stalled", above=0, quiet=0, severity="critical"
    ),
    Rule(
        name=STRANDED_CALLS,
        kind="processor",
        metric="stranded_calls",
        above=0,
        quiet=0,
        severity="critical",
    ),
    Rule(name=STRANDED_MESSAGES, kind="processor", metric="stranded_messages", above=0, quiet=0),
    Rule(name="host-cpu", kind="agent", metric="cpu", above=95, hold=300),
    Rule(name="host-memory", kind="agent", metric="memory", above=95, hold=60),
    Rule(name="host-memory-exceeded", kind="agent", metric="offered_memory", above=100, hold=60),
    Rule(name="host-disk", kind="agent", metric="disk", above=95, hold=60, severity="critical"),
    # RabbitMQ, as `host install` sets it up, accepts no messages below 500 MB.
    Rule(name="host-disk-low", kind="agent", metric="disk_free", below=2**30, severity="critical"),
    Rule(name="host-silent", kind="agent", metric="silent", above=0, severity="critical"),
    Rule(name="host-unhealthy", kind="agent", metric="unhealthy", above=0, hold=10),
    Rule(name="schedule-missed", kind="schedule", metric="late", above=60),
    Rule(name="schedule-skipped", kind="schedule", metric="skipped", above=0, quiet=0),
    Rule(name="period-late", kind="period", metric="overdue", above=0, quiet=0),
    Rule(name="broker-blocked", kind="broker", metric="blocked", above=0, severity="critical"),
    Rule(
        name="database-down",
        kind="database",
        metric="unreachable",
        above=60,
        quiet=0,
        severity="critical",
    ),
    Rule(
        name=SERVER_MISSING,
        kind="server",
        metric="missing",
        above=0,
        hold=20,
        quiet=0,
        severity="critical",
    ),
    Rule(name="standby-lagging", kind="server", metric="lag", above=MOST_LAG, hold=60),
    Rule(name="standby-asynchronous", kind="server", metric="asynchronous", above=0, hold=60),
    Rule(
        name="server-disk-low", kind="server", metric="disk_free", below=2**30, severity="critical"
    ),
    Rule(name="policy-drops", kind="server", metric="dropping", above=0, severity="critical"),
    Rule(name="adaptor-failing", kind="adaptor", metric="failing", above=30),
    Rule(name="extension-faulty", kind="extension", metric="faulty", above=0),
    Rule(name="certificate-expiring", kind="certificate", metric="expires", below=14 * 86_400),
    Rule(name="backup-old", kind="backup", metric="age", above=MISSED.total_seconds()),
    Rule(name="canary-undecided", kind="rollout", metric="undecided", above=0),
    Rule(name="canary-withdrawn", kind="rollout", metric="withdrawn", above=0),
)
"""The default rules."""

_NUMBERS = ("above", "below", "clear", "hold", "quiet")
_TEXTS = ("kind", "metric", "objects", "severity")


def rules_of(text: str, file: str = FILE) -> tuple[Rule, ...]:
    """Return the default rules, with the changes and additions of the custom rules in `text`.

    Raises:
        Misconfigured: the text is invalid; the message names the line.
    """
    source = toml_source.parse(text, file)
    known = {rule.name: rule for rule in DEFAULTS}
    for name, declaration in source.document.items():
        known[name] = _rule(source, name, declaration, known.get(name))
    return tuple(known.values())


def _rule(source: Written, name: str, declaration: Any, old: Rule | None) -> Rule:
    if not isinstance(declaration, Mapping):
        raise source.wrong([name], f"{name} must be a table", remedy=f"[{name}]")
    fields = {key: _field(source, name, key, value) for key, value in declaration.items()}
    if old is None:
        for key in ("kind", "metric"):
            if key not in fields:
                raise source.wrong([name], f"{name}: missing {key}", remedy='kind = "queue"')
        rule = Rule(name=name, **fields)
    else:
        # A new limit replaces both old limits and `clear`, which belongs to them.
        moved = {"above", "below"} & set(fields)
        limits = dict.fromkeys(("above", "below", "clear")) if moved else {}
        rule = structs.replace(old, **{**limits, **fields})
    _check(source, rule)
    return rule


def _field(source: Written, name: str, key: str, value: Any) -> Any:
    if key == "enabled" and isinstance(value, bool):
        return value
    if key in _TEXTS and isinstance(value, str):
        return value
    if key in _NUMBERS and not isinstance(value, bool):
        number = number_of(value) if isinstance(value, str) else value
        if isinstance(number, int | float):
            return float(number)

    known_keys = ("enabled", *_TEXTS, *_NUMBERS)
    suggestion = "" if key in known_keys else nearest(key, known_keys)
    hint = f' (did you mean "{suggestion}"?)' if suggestion else ""
    raise source.wrong(
        [name, key],
        f"{name}: invalid setting {key} = {value!r}{hint}",
        remedy=", ".join(known_keys),
    )


def _check(source: Written, rule: Rule) -> None:
    metrics = METRICS.get(rule.kind)
    if metrics is None:
        raise source.wrong(
            [rule.name, "kind"],
            f'{rule.name}: unknown kind "{rule.kind}"',
            remedy="one of " + ", ".join(METRICS),
        )

    if rule.metric not in metrics:
        raise source.wrong(
            [rule.name, "metric"],
            f"{rule.name}: {rule.kind}s have no metric {rule.metric}",
            remedy="one of " + ", ".join(metrics),
        )

    if rule.severity not in SEVERITIES:
        raise source.wrong(
            [rule.name, "severity"],
            f'{rule.name}: invalid severity "{rule.severity}"',
            remedy="warning or critical",
        )

    if (rule.above is None) == (rule.below is None):
        raise source.wrong(
            [rule.name], f"{rule.name} needs either above or below", remedy='above = "10k"'
        )

    if rule.clear is not None and (
        rule.clear > rule.above if rule.above is not None else rule.clear < (rule.below or 0)
    ):
        raise source.wrong([rule.name, "clear"], f"{rule.name}: clear must not be beyond the limit")


def sentence(rule: Rule, network: str, name: str, value: float, finding: str = "") -> str:
    """Return the message of an alert; `finding` is the text of a finding about the same object.

    The finding is the whole message if a check reports this metric, and otherwise its cause.

    >>> sentence(DEFAULTS[1], "shop", "shop.valve.in", 12_000, "gate valve is closed")
    '12,000 messages waiting in shop.valve.in: above 10k for 1m: gate valve is closed'
    >>> sentence(DEFAULTS[4], "shop", "parse", 0, "shop/parse is starting, concurrency 0 of 1")
    'shop/parse is starting, concurrency 0 of 1'
    """
    place = (
        name if not network or name.startswith(queue_prefix(network)) else address_of(network, name)
    )
    limit = limit_text(rule) + (f" for {duration(rule.hold)}" if rule.hold else "")
    if rule.metric not in MEASUREMENTS:
        noun = "executors" if rule.metric == "running" else rule.metric
        return finding or f"{noun} of {place}: {value_text(rule, value)}, {limit}"
    amount = plural(round(value), "message") if rule.metric == "ready" else value_text(rule, value)
    # For times the limit adds no information.
    is_time = METRICS[rule.kind][rule.metric].startswith("seconds")
    is_full = rule.metric == "full_in" and value < 1
    text = f"{place} is full" if is_full else MEASUREMENTS[rule.metric].format(amount, place)
    return ": ".join(filter(None, (text, "" if is_time else limit, finding)))


MEASUREMENTS = {
    "ready": WAITING,
    "growing": "{1} has been growing for {0}",
    "full_in": "{1} will be full in {0}",
    "cpu": "{1} uses {0} of its CPU",
    "memory": "{1} uses {0} of its memory",
    "offered_memory": "the executors of {1} use {0} of the memory that it offers",
    "disk": "{1} uses {0} of its disk",
    "disk_free": "{1} has {0} of free disk space",
    "late": "the schedule of {1} is {0} late",
    "failing": "{1} has accepted no events for {0}",
}
"""The text for the value and the object of each metric that only the scheduler measures."""
CHECKED_RULES = frozenset(
    {"dead-letters", "no-worker", "failing", "host-silent", "broker-blocked", "canary-undecided"}
    | {"host-unhealthy", "extension-faulty", "failed-runs", "backup-old", "attempts-failing"}
    | {"host-memory-exceeded", "policy-drops"}
)
"""The default rules whose conditions `flowctl status` checks itself, without a delay."""
MEMBER_RULES = frozenset({SERVER_MISSING, "standby-lagging", "standby-asynchronous"})
"""The same, but only for the members that it can reach."""


def value_text(rule: Rule, value: float) -> str:
    """Return a value of a rule with its unit."""
    unit = METRICS[rule.kind][rule.metric]
    if unit.startswith("seconds"):
        return duration(float(int(value))) if value else "0s"
    if unit == "bytes":
        return size(value)
    return f"{value:.0f}%" if unit == "percent" else count(value)


def limit_text(rule: Rule) -> str:
    """Return the limit of a rule, such as `above 10k`."""
    side = "above" if rule.above is not None else "below"
    limit = rule.above if rule.above is not None else rule.below
    return f"{side} {value_text(rule, limit or 0.0)}"

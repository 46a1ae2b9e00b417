"""Decides when alerts are raised and cleared: limits with hysteresis and delays.

An alert is raised after `hold` seconds beyond the limit, and cleared after `quiet` seconds beyond
the other edge of the band, so that a value which oscillates around the limit raises one alert. A
reading of None changes nothing and restarts the delays. The alert of a subject without a reading,
such as a deleted object, is cleared.
"""

from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase

from msgspec import Struct

from flowctl.model.addresses import address_of
from flowctl.model.cluster.alerts import Rule

Subject = tuple[str, str, str, str]
"""What is measured: kind, network and name of an object, and the metric."""
Key = tuple[str, str, str, str]
"""What identifies an alert: the rule, and kind, network and name of the object."""
BAND = 0.1
"""Default width of the band, as a part of the limit."""
BOUNDED = frozenset({"running"})
"""Metrics that never exceed the desired value and could not leave a band again: they have none."""


class AlertChanges(Struct, frozen=True, kw_only=True):
    """The changes now."""

    raised: tuple[tuple[Key, float], ...] = ()
    cleared: tuple[Key, ...] = ()
    since: Mapping[Key, float] = {}
    """Start times of conditions that are not reported yet."""


def judge(
    rules: Iterable[Rule],
    readings: Mapping[Subject, float | None],
    raised: frozenset[Key],
    since: Mapping[Key, float],
    now: float,
) -> AlertChanges:
    """Return which alerts are raised and cleared now, and the state for the next call."""
    newly_raised: list[tuple[Key, float]] = []
    cleared: list[Key] = []
    waiting: dict[Key, float] = {}
    watched: set[Key] = set()

    for rule, key, value in _watched_values(rules, readings):
        watched.add(key)
        turned = value is not None and (
            is_cleared(rule, value) if key in raised else exceeds_limit(rule, value)
        )
        if value is None or not turned:
            continue

        begun = since.get(key, now)
        if now - begun < (rule.quiet if key in raised else rule.hold):
            waiting[key] = begun
        elif key in raised:
            cleared.append(key)
        else:
            newly_raised.append((key, value))

    deleted = sorted(raised - watched)
    return AlertChanges(raised=tuple(newly_raised), cleared=(*cleared, *deleted), since=waiting)


def _watched_values(
    rules: Iterable[Rule], readings: Mapping[Subject, float | None]
) -> Iterator[tuple[Rule, Key, float | None]]:
    by_metric: dict[tuple[str, str], list[tuple[str, str, float | None]]] = {}
    for (kind, network, name, metric), value in readings.items():
        by_metric.setdefault((kind, metric), []).append((network, name, value))
    for rule in rules:
        if rule.enabled:
            for network, name, value in by_metric.get((rule.kind, rule.metric), ()):
                if fnmatchcase(address_of(network, name) if network else name, rule.objects):
                    yield rule, (rule.name, rule.kind, network, name), value


def exceeds_limit(rule: Rule, value: float) -> bool:
    """Return whether a value is beyond the limit."""
    if rule.above is not None and value > rule.above:
        return True
    return rule.below is not None and value < rule.below


def is_cleared(rule: Rule, value: float) -> bool:
    """Return whether a value is beyond the other edge of the band.

    A rule has either `above` or `below`: `alert_rules.py` refuses one with both.

    >>> rule = Rule(name="disk", kind="agent", metric="disk", above=90)
    >>> exceeds_limit(rule, 91), is_cleared(rule, 85), is_cleared(rule, 81)
    (True, False, True)
    """
    band = 0.0 if rule.metric in BOUNDED else BAND
    if rule.above is not None:
        edge = rule.above - band * abs(rule.above) if rule.clear is None else rule.clear
        if value > edge:
            return False
    if rule.below is not None:
        edge = rule.below + band * abs(rule.below) if rule.clear is None else rule.clear
        return value >= edge
    return True

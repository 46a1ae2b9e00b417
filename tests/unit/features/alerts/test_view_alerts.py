"""The rules as people write them: on top of those of the house, every complaint with its line."""

import pytest

from flowctl.errors import Misconfigured
from flowctl.features.alerts.rules.alert_rules import DEFAULTS, rules_of, sentence
from flowctl.model.cluster.alerts import METRICS


def test_default_rules_are_valid() -> None:
    assert rules_of("") == DEFAULTS
    for rule in DEFAULTS:
        assert rule.metric in METRICS[rule.kind]
        assert (rule.above is None) != (rule.below is None)


def test_a_rule_is_changed_added_and_turned_off() -> None:
    text = """
[queue-deep]
above = "2.5k"
hold = "2m"
[host-disk]
enabled = false
[orders]
kind = "queue"
metric = "ready"
above = 10
objects = "shop/*"
severity = "critical"
"""
    found = {rule.name: rule for rule in rules_of(text)}
    assert (found["queue-deep"].above, found["queue-deep"].hold) == (2500, 120)
    assert found["queue-deep"].kind == "queue"
    assert not found["host-disk"].enabled
    assert found["orders"].objects == "shop/*"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[a\n", "alerts.toml:1: "),
        ("a = 1", "alerts.toml:1: a must be a table"),
        ('[a]\nkind = "queue"', "alerts.toml:1: a: missing metric"),
        (
            '[a]\nkind = "hots"\nmetric = "cpu"\nabove = 1',
            'alerts.toml:2: a: unknown kind "hots"',
        ),
        (
            '[a]\nkind = "agent"\nmetric = "ready"\nabove = 1',
            "alerts.toml:3: a: agents have no metric ready",
        ),
        ('[a]\nkind = "agent"\nmetric = "cpu"', "alerts.toml:1: a needs either above or below"),
        ("[host-cpu]\nabove = 'much'", "alerts.toml:2: host-cpu: invalid setting above = 'much'"),
        ("[host-cpu]\nabov = 1", "alerts.toml:2: host-cpu: invalid setting abov = 1 (did you mean"),
        ("[host-cpu]\nclear = 99", "alerts.toml:2: host-cpu: clear must not be beyond the limit"),
        ('[host-cpu]\nseverity = "bad"', 'alerts.toml:2: host-cpu: invalid severity "bad"'),
        ("[host-cpu]\nenabled = 1", "alerts.toml:2: host-cpu: invalid setting enabled = 1"),
    ],
)
def test_invalid_rule_is_reported_with_its_line(text: str, expected: str) -> None:
    with pytest.raises(Misconfigured) as caught:
        rules_of(text)
    assert expected in caught.value.message


def test_every_default_rule_has_a_description() -> None:
    rules = {rule.metric: rule for rule in DEFAULTS}
    expected = {
        ("ready", 1): "1 message waiting in shop/a: above 10k for 1m",
        ("full_in", 200): "shop/a will be full in 3m20s",
        ("full_in", 0): "shop/a is full",
        ("running", 0): "executors of shop/a: 0, below 1 for 30s",
        ("cpu", 99.6): "shop/a uses 100% of its CPU: above 95% for 5m",
        ("late", 90): "the schedule of shop/a is 1m30s late",
    }
    for (metric, value), words in expected.items():
        assert sentence(rules[metric], "shop", "a", value) == words
    for kind in METRICS.values():
        for metric in kind:
            assert sentence(rules[metric], "shop", "a", 1.0)

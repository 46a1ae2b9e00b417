"""What Prometheus reads about a whole cluster."""

import json
import re
import shutil
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client import generate_latest
from prometheus_client.parser import text_string_to_metric_families

from flowctl.broker.base import QueueSpec
from flowctl.errors import BrokerUnavailable
from flowctl.features.monitoring.services.cluster_metrics import ClusterMetrics
from flowctl.model.calls.call_events import Mark
from flowctl.model.cluster.access import Role, Token
from flowctl.model.cluster.alerts import Alert
from flowctl.model.networks.flow import Track
from flowctl.services.control import Control
from tests.support import stores
from tests.support.needs import need

FILES = Path(__file__).parents[4] / "docs" / "monitoring"
Series = dict[tuple[str, ...], float]
"""By metric and label values, in the order of the names of the labels."""
ODD = 'file:///a "b"\\c\nd'


def scrape(control: Control) -> Series:
    text = generate_latest(ClusterMetrics(control)).decode()
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


@pytest.fixture
def cluster(control: Control) -> Control:
    """A cluster with two networks, a host, calls, messages, an alert and a leader."""
    quiet = stores.processor("quiet", "rows", track=Track.ERRORS)
    stores.apply(control.store, stores.shop())
    stores.apply(control.store, stores.shop(name="mail", processors=(quiet,), plugs=()))
    stores.beat(control.store, "h1", slots=6)
    lease = control.store.scheduling.acquire("main#a1b2c3", 60)
    assert lease is not None
    totals = Counter({"finished": 4, "failed": 1, "0.025": 3, "+Inf": 2, "microseconds": 2_500_000})
    places = {("shop", "parse"): totals, ("shop", "removed"): totals, ("mail", "quiet"): totals}
    places["shop", "parse.rows"] = totals
    control.store.call_totals.record(places, Mark(), term=lease.term)
    for queue, count in (("shop.store.save", 2), ("shop.parse.rows.dead", 3)):
        control.broker.declare([QueueSpec(name=queue)])
        stores.enqueue(
            control, [stores.outgoing(f"{queue}{number}", queue) for number in range(count)]
        )
    alert = Alert(
        rule="adaptor-failing", kind="adaptor", network="", object=ODD, severity="warning",
        at=stores.NOON, value=31.0, sentence="no events",
    )  # fmt: skip
    control.store.alerts.change([alert], [])
    return control


def test_a_scrape_contains_calls_queues_processors_agents_alerts_and_the_leader(
    cluster: Control,
) -> None:
    found = scrape(cluster)
    expected = {
        ("flowctl_calls_total", "shop", "finished", "parse"): 4,
        ("flowctl_calls_total", "shop", "failed", "parse"): 1,
        ("flowctl_calls_total", "shop", "finished", "store"): 0,
        ("flowctl_calls_total", "mail", "failed", "quiet"): 1,
        ("flowctl_call_duration_seconds_bucket", "0.025", "shop", "parse"): 3,
        ("flowctl_call_duration_seconds_bucket", "1800.0", "shop", "parse"): 3,
        ("flowctl_call_duration_seconds_bucket", "+Inf", "shop", "parse"): 5,
        ("flowctl_call_duration_seconds_count", "shop", "parse"): 5,
        ("flowctl_call_duration_seconds_sum", "shop", "parse"): 2.5,
        ("flowctl_queue_messages", "shop", "store", "shop.store.save"): 2,
        ("flowctl_queue_delayed_messages", "shop", "store", "shop.store.save"): 0,
        ("flowctl_queue_dead_letters", "shop", "parse", "shop.parse.rows.dead"): 3,
        ("flowctl_processor_desired_concurrency", "shop", "store"): 2,
        ("flowctl_processor_concurrency", "shop", "store"): 0,
        ("flowctl_task_calls_total", "shop", "failed", "parse", "rows"): 1,
        ("flowctl_task_calls_total", "shop", "failed", "parse", "tick"): 0,
        ("flowctl_task_call_duration_seconds_sum", "shop", "parse", "rows"): 2.5,
        ("flowctl_task_messages", "shop", "store", "save"): 2,
        ("flowctl_task_dead_letters", "shop", "parse", "rows"): 3,
        ("flowctl_agent_up", "h1"): 1,
        ("flowctl_agent_slots", "h1"): 6,
        ("flowctl_scheduler_leaders",): 1,
        ("flowctl_scheduler_leading", "main"): 1,
        ("flowctl_alert_active", "adaptor", "", ODD, "adaptor-failing", "warning"): 1,
        ("flowctl_broker_up",): 1,
    }
    assert {name: found.get(name) for name in expected} == expected
    names = {name for key in found for name in key}
    assert "removed" not in names, "series of removed processors end"
    assert ("flowctl_calls_total", "mail", "finished", "quiet") not in found, "it is not recorded"


def test_a_token_for_one_network_sees_the_hosts_but_no_other_network(cluster: Control) -> None:
    token = Token(
        name="mail", role=Role.VIEWER, networks=("mail",), created_by="me",
        created_at=stores.NOON, expires_at=None,
    )  # fmt: skip
    found = scrape(cluster.limit_to(token))
    assert ("flowctl_calls_total", "mail", "failed", "quiet") in found
    words = {word for key in found for word in key}
    assert words.isdisjoint({"shop", "parse", ODD})
    assert found["flowctl_agent_up", "h1"] == 1


def test_unresponsive_broker_is_reported_as_a_metric(
    cluster: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_names: Any) -> Any:
        raise BrokerUnavailable("no answer")

    monkeypatch.setattr(cluster.broker, "depth", refuse)
    found = scrape(cluster)
    assert found[("flowctl_broker_up",)] == 0
    assert found["flowctl_calls_total", "shop", "finished", "parse"] == 4
    assert not [key for key in found if key[0].startswith("flowctl_queue")]


def expressions() -> dict[str, str]:
    """The expressions of the alert rules and of the dashboard, with its variables replaced."""
    dashboard = json.loads((FILES / "dashboard.json").read_text())
    found = {
        f"{panel['title']} {target['refId']}": target["expr"]
        for panel in dashboard["panels"]
        for target in panel["targets"]
    }
    found |= {
        variable["name"]: variable["query"]["query"].partition("(")[2].rpartition(",")[0]
        for variable in dashboard["templating"]["list"]
        if variable["type"] == "query"
    }
    rules = yaml.safe_load((FILES / "alerts.yaml").read_text())["groups"][0]["rules"]
    found |= {rule["alert"]: rule["expr"] for rule in rules}
    return {
        name: re.sub(r"\$__\w+", "5m", text).replace("$network", ".*").replace("$processor", ".*")
        for name, text in found.items()
    }


def test_the_dashboard_and_the_rules_use_metrics_and_labels_that_exist(cluster: Control) -> None:
    text = generate_latest(ClusterMetrics(cluster)).decode()
    labels: dict[str, set[str]] = {}
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            labels.setdefault(sample.name, set()).update(sample.labels)
    for name, expression in expressions().items():
        used = set(re.findall(r"flowctl_\w+", expression))
        assert used, name
        assert used <= labels.keys(), name
        known = set().union(*(labels[metric] for metric in used))
        chosen = {
            word
            for group in re.findall(r"by \(([^)]*)\)", expression)
            for word in group.split(", ")
        }
        chosen |= set(re.findall(r"(\w+)=~?\"", expression))
        assert chosen <= known, name


def promtool(*words: str, text: str = "") -> str:
    """Run promtool and return what it reports."""
    program = shutil.which("promtool")
    need(program is not None, "promtool")
    done = subprocess.run(
        [str(program), *words], input=text, capture_output=True, text=True, check=False
    )
    return "" if done.returncode == 0 and not done.stderr else done.stdout + done.stderr


@pytest.mark.slow
def test_promtool_accepts_names_and_format(cluster: Control) -> None:
    text = generate_latest(ClusterMetrics(cluster)).decode()
    assert promtool("check", "metrics", text=text) == ""


@pytest.mark.slow
def test_promtool_accepts_the_rules_and_the_queries_of_the_dashboard(tmp_path: Path) -> None:
    rules = [
        {"record": f"query:number{number}", "expr": expression}
        for number, expression in enumerate(expressions().values())
    ]
    queries = tmp_path / "queries.yaml"
    queries.write_text(yaml.safe_dump({"groups": [{"name": "queries", "rules": rules}]}))
    for file in (FILES / "alerts.yaml", queries):
        assert promtool("check", "rules", str(file)) == ""


@pytest.mark.slow
def test_single_failure_raises_no_alert_if_only_failures_are_counted(tmp_path: Path) -> None:
    counted = {"parse": {"finished": 9, "failed": 1}, "quiet": {"failed": 1, "cancelled": 0}}
    series = [
        {
            "series": f'flowctl_task_calls_total{{network="shop",processor="{name}",task="rows",outcome="{outcome}"}}',
            "values": f"0+{number}x30",
        }
        for name, outcomes in counted.items()
        for outcome, number in outcomes.items()
    ]
    expected = {
        "exp_labels": {
            "severity": "warning",
            "network": "shop",
            "processor": "parse",
            "task": "rows",
        },
        "exp_annotations": {
            "summary": "10% of the calls of shop/parse.rows fail",
            "description": "flowctl errors -n shop",
        },
    }
    check = {"eval_time": "20m", "alertname": "FlowctlCallsFail", "exp_alerts": [expected]}
    case = {"interval": "1m", "input_series": series, "alert_rule_test": [check]}
    file = tmp_path / "test.yaml"
    file.write_text(yaml.safe_dump({"rule_files": [str(FILES / "alerts.yaml")], "tests": [case]}))
    assert promtool("test", "rules", str(file)) == ""

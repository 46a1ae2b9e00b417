"""The recipes etl, sensors, mapreduce and canvas over both brokers."""

import json
import shutil
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import Stage, stage
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

RECIPES = Path(__file__).parents[2] / "recipes"


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, request.param, slots=16)


def apply_recipe(net: Stage, old: str = "", new: str = "") -> None:
    """Apply the recipe of this name, with one text replaced by another."""
    folder = net.cluster.home / net.name
    shutil.copytree(RECIPES / net.name, folder)
    text = (folder / "recipe.yaml").read_text().replace(old or "\0", new)
    (folder / "recipe.yaml").write_text(text)
    net.cluster.flowctl("apply", str(folder), "-y", "--wait", "--timeout", f"{TIMEOUT:.0f}s")


def test_etl(cluster: Cluster) -> None:
    database = cluster.home / "etl.db"
    with stage(cluster, "etl") as net:
        apply_recipe(net, "/tmp/flowctl-etl.db", str(database))
        (sent,) = net.command("data", "emit", "orders").split()
        (report,) = net.wait_for_finished("report.loaded", 1)
        assert report.run_id == sent
        loaded = net.value(report.id)
        broken = net.wait_for_finished("store.broken", 6)
        assert Counter(net.value(call.id)["place"] for call in broken) == Counter(
            ["/country", "/amount", "/euros", "/amount", "/id", "/euros"]
        )
        assert len(net.calls("check.row", CallStatus.FAILED)) == 6

        def ways() -> dict[str, int]:
            found = {
                s: len(net.calls(f"store.{s}", CallStatus.FINISHED))
                for s in ("large", "home", "abroad")
            }
            sorted_ = net.calls("sort.order", CallStatus.FINISHED)
            return (
                found
                if sum(found.values()) == sum(c.outputs for c in sorted_) and len(sorted_) == 34
                else {}
            )

        found = until(ways, "all orders are stored")
        with closing(sqlite3.connect(database)) as stored:
            rows = stored.execute("SELECT way, COUNT(*) FROM orders GROUP BY way").fetchall()
            ids, euros = stored.execute(
                "SELECT COUNT(*), SUM(euros) FROM (SELECT DISTINCT id, euros FROM orders)"
            ).fetchone()
        assert dict(rows) == found
        assert loaded == {"orders": ids, "euros": round(euros, 2)}
        assert ids == 34


def test_sensors(cluster: Cluster) -> None:
    with stage(cluster, "sensors") as net:
        apply_recipe(net)
        pairs = [net.value(call.id)["of"] for call in net.wait_for_finished("join.comfort", 3)]
        once = Counter(reading for pair in pairs for reading in pair)
        assert set(once.values()) == {1}
        readings = {
            name: [call.id for call in net.calls(f"sense.{name}")]
            for name in ("temperature", "humidity")
        }
        for temperature, humidity in pairs:
            assert temperature in readings["temperature"]
            assert humidity in readings["humidity"]
        lines = [net.value(call.id) for call in net.wait_for_finished("join.weather", 4)]
        assert all(item["pressure"] > 1000 for item in lines)
        rows = {row["socket"]: row for row in _schedules(net)}
        assert len(rows) == 3
        assert all(row["next"] for row in rows.values())
        assert rows["sense.pressure"]["timezone"] == "Europe/Berlin"

        net.command("pause", "sense")
        assert not any(row["next"] for row in _schedules(net))
        net.command("resume", "sense")
        net.command("schedule", "set", "sense.pressure", "--every", "1h")
        net.command("schedule", "rm", "sense.humidity")
        rows = {row["socket"]: row for row in _schedules(net)}
        assert {name: row["schedule"] for name, row in rows.items()} == {
            "sense.temperature": "cron */2 * * * * * UTC", "sense.pressure": "every 1h",
        }  # fmt: skip
        assert rows["sense.pressure"]["payload"] == '{"mean":1013,"swing":9}'


def _schedules(net: Stage) -> list[dict[str, str]]:
    found: list[dict[str, str]] = json.loads(net.command("ls", "schedules", "-o", "json"))["items"]
    return found


def test_mapreduce(cluster: Cluster) -> None:
    texts = cluster.home / "texts"
    texts.mkdir()
    counted: Counter[str] = Counter()
    for number in range(10):
        words = [f"word{chr(97 + n)}" for n in range(number + 1) for _ in range(n + 1)]
        counted.update(words)
        (texts / f"{number}.txt").write_text(" ".join(words))
    (texts / "link.txt").symlink_to(texts / "9.txt")
    with stage(cluster, "mapreduce") as net:
        apply_recipe(net)
        net.send("files.find", [str(texts)])
        (report,) = net.wait_for_finished("report.top", 1)
        *rows, total = net.value(report.id)
        assert {row["word"]: row["count"] for row in rows} == counted
        assert total == {"word": "(10 words in 10 files)", "count": sum(counted.values())}
        assert len(net.calls("map.count", CallStatus.FINISHED)) == 3
        assert len(net.calls("reduce.add", CallStatus.FINISHED)) == 8


def test_canvas(cluster: Cluster) -> None:
    """The same canvas out of processors and out of Python: the same calls, the same values."""
    below = {  # as tables of primes say
        0: {"primes": 0, "twins": 0, "widest gap": 0, "after": 0},
        1_000: {"primes": 168, "twins": 35, "widest gap": 20, "after": 887},
        100_000: {"primes": 9592, "twins": 1224, "widest gap": 72, "after": 31397},
    }
    with stage(cluster, "canvas") as net:
        apply_recipe(net)
        assert net.values(net.send("study.start", list(below))) == list(below.values())
        counted = Counter(call.socket for call in net.calls("", CallStatus.FINISHED))
        assert counted["numbers.primes"] == counted["numbers.twins"] == counted["numbers.gap"] == 4
        found = subprocess.run(
            [sys.executable, RECIPES / "canvas" / "study.py", *map(str, below)],
            capture_output=True, text=True, check=False, env=cluster.env, timeout=TIMEOUT * 2,
        )  # fmt: skip
        assert found.returncode == 0, found.stderr
        lines = [line.partition(" ") for line in found.stdout.splitlines()]
        assert [json.loads(value) for _, _, value in lines] == list(below.values())
        assert "numbers.twins" in net.command("trace", lines[-1][0])

"""The physics of a flow that really runs: its slow processor is named, with the cpus it needs."""

import json
from typing import Any

from tests.acceptance.network_driver import stage
from tests.support.cluster import Cluster, until

QUICK = "def take(n): return n"
SLOW = "import time\n\ndef score(n):\n    time.sleep(0.1)\n    return n\n"


def test_the_processor_that_limits_a_flow_is_marked(cluster: Cluster) -> None:
    with stage(cluster, "physics") as net:
        net.apply(
            {
                "first": net.code_processor(QUICK, "take"),
                "second": net.code_processor(SLOW, "score"),
            },
            ["first.take -> second.score"],
        )
        net.send("first.take", list(range(2000)))

        def marked_live() -> dict[str, Any]:
            found = json.loads(net.command("graph", "-o", "json", "--live"))
            live = {vertex["name"]: vertex["live"] for vertex in found["vertices"]}
            plug = found["edges"][0]["live"]
            # What waits grows and rates are those of the last seconds: both need a while to be so.
            true = live["second"]["utilisation"] and live["second"]["limiting"]
            true = true and plug["depth"] > 100 and 0 < plug["out_rate"] <= 11
            true = true and not live["first"]["limiting"]
            return live if true else {}

        until(marked_live, "the slow processor is named, before it waits what it cannot take")
        until(lambda: "▲ bottleneck" in net.command("graph", "--live"), "the picture shows it too")

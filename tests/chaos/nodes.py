"""Calls of up to five seconds, while nodes of RabbitMQ are killed with their workers, or cut off."""

import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.rabbitmq_nodes import await_all, three_nodes
from tests.support.ledger_site import LedgerSite, Processor, kill_together, open_ledger_site

COUNT = 2000
LONGEST = 5.0
RATE = 11.0
"""Calls a second. The executors can do 9.6, so the workers are full and a backlog grows."""
PROCESSORS = {
    name: Processor(8, [f"{name}_{number}" for number in range(4)]) for name in ("a", "b", "c")
}


def kill_with_workers(site: LedgerSite, node: RabbitServer, chance: random.Random) -> None:
    kill_together(site.workers_on(node), node)
    time.sleep(chance.uniform(0, 5))
    node.start()


def kill_alone(_site: LedgerSite, node: RabbitServer, chance: random.Random) -> None:
    node.kill()
    time.sleep(chance.uniform(0, 5))
    node.start()


def cut_off(site: LedgerSite, node: RabbitServer, chance: random.Random) -> None:
    """Cut a node off, for longer or shorter than its workers stay; they may die afterwards."""
    workers = site.workers_on(node)
    node.cut_off()
    time.sleep(chance.uniform(2, 25))
    node.rejoin()

    time.sleep(chance.uniform(0, 3))
    if chance.random() < 0.5:
        kill_together(workers)


FAULTS = (kill_with_workers, kill_with_workers, kill_alone, cut_off, cut_off)
"""The first faults, in any order. Then only nodes die: the agent takes a worker's fifth exit for a crash loop."""


def run(home: Path, *, seed: int, count: int, rate: float, python: Path | None) -> None:
    """Send `count` calls under faults; fail with a report unless the ledger then shows them all."""
    with three_nodes() as nodes, closing(PostgresServer()) as postgres:
        postgres.start()
        with (
            open_ledger_site(home, nodes, postgres, PROCESSORS, agents=2, python=python) as site,
            ThreadPoolExecutor(1) as pool,
        ):
            began = time.monotonic()
            sending = pool.submit(_send, site, random.Random(seed), count, rate)
            chance = random.Random(seed)
            faults: Counter[str] = Counter()
            planned = chance.sample(FAULTS, len(FAULTS))
            # Not until the last call has ended: a lost one never does.
            deadline = began + 3 * count / rate
            while not sending.done() or (_has_backlog(nodes[0]) and time.monotonic() < deadline):
                fault = planned.pop() if planned else kill_alone
                time.sleep(chance.uniform(3, 8))
                # A node that has just returned has no workers.
                node = max(chance.sample(nodes, 3), key=lambda node: bool(site.workers_on(node)))
                print(
                    f"  {time.monotonic() - began:.0f} s: {len(site.accepted)} accepted, "
                    f"{len(set(site.noted('ended')))} ended; {fault.__name__}: "
                    f"node {nodes.index(node) + 1} with {len(site.workers_on(node))} workers",
                    flush=True,
                )
                fault(site, node, chance)
                await_all(nodes)
                faults[fault.__name__] += 1

            sending.result()
            site.await_all_calls(nodes[0])
            print(
                f"the ledger shows all {len(site.accepted)} calls after "
                f"{time.monotonic() - began:.0f} s and {dict(faults)}; "
                f"repeated starts: {len(site.noted('began')) - count}, "
                f"sends that were refused and repeated: {len(site.refusals)}"
            )


def _send(site: LedgerSite, chance: random.Random, count: int, rate: float) -> None:
    tasks = [task for processor in PROCESSORS.values() for task in processor.tasks]
    began = time.monotonic()
    for number in range(count):
        time.sleep(max(0, began + number / rate - time.monotonic()))
        site.send(chance.choice(tasks), round(chance.uniform(0, LONGEST), 2))


def _has_backlog(node: RabbitServer) -> bool:
    """Return whether more calls wait than the executors finish during one fault."""
    return sum(ready for ready, _ in node.queue_lengths().values()) > 10 * RATE

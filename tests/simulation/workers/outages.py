"""Draws outages of the database and the broker; `servers.py` carries them out."""

from random import Random

from tests.simulation.graph import Flow, Outage
from tests.simulation.workers.backlogs import count_moves

_SECONDS = (0.1, 2.0, 8.0, 25.0, 100.0)
"""The last three outlast the pause of a worker without a database, the life of a message, and a lease."""
_SERVERS = (("database",), ("database",), ("broker",), ("broker",), ("database", "broker"))


def with_outages(flow: Flow) -> Flow:
    """Change a flow that has a `cluster`, and return it."""
    random = Random(f"outages/{flow.seed}")
    most_moves = count_moves(flow)
    for _ in range(random.choice((1, 2, 3))):
        moves = random.randrange(most_moves)
        flow.cluster.outages += [
            Outage(server, moves, random.choice(_SECONDS), requests=random.randrange(8))
            for server in random.choice(_SERVERS)
        ]

    # A crash excuses repetitions and delays, which an outage alone must not cause.
    if random.random() < 0.5:
        flow.cluster.crashes = []
    return flow

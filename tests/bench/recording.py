"""How many calls a second the store records, in batches as workers make them under load."""

import time
from pathlib import Path

from flowctl.model.calls.calls import Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import RunId, new_id
from flowctl.state.store import open_store
from tests.bench.figures import Notes
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.support.stores import NOON, finished_commit, outgoing

BATCH, BATCHES = 64, 150
BODY = b'{"row": [1, 2, 3], "name": "abcdefgh", "price": 12.5}'


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Record calls with a result and an output each on every database; then with events too."""
    notes.take("SQLite NORMAL", lambda: _on(f"sqlite:///{home / 'normal.db'}?synchronous=normal"))
    notes.take("SQLite FULL", lambda: _on(f"sqlite:///{home / 'full.db'}"))
    server = PostgresServer(careful=True)
    try:
        server.start()
        notes.take("Postgres with fsync", lambda: _on(server.database()))
    finally:
        server.close()


def _on(url: str) -> dict[str, float]:
    store = open_store(url)
    store.migrate()
    found: dict[str, float] = {}
    for events in (0, 3):
        batches = [[_item(events) for _ in range(BATCH)] for _ in range(BATCHES)]
        began, busy = time.perf_counter(), time.process_time()
        sent: list[Outgoing] = []
        for batch in batches:
            assert len(store.traffic.recorder.commit(batch, sent=sent).won) == BATCH
            sent = [message for item in batch for message in item.outgoing]
        wall, cpu = time.perf_counter() - began, time.process_time() - busy
        found[f"{events} events, calls/s"] = BATCH * BATCHES / wall
        found[f"{events} events, calls a second of our cpu"] = BATCH * BATCHES / cpu
    store.close()
    return found


def _item(events: int) -> Finished:
    call_id = new_id()
    made = finished_commit(
        call_id, outgoing(new_id(), parent=call_id, body=BODY), result=BODY, run_id=RunId(new_id())
    )
    made.events = tuple(
        Event(id=0, at=NOON, kind="call", object=call_id, action=action, note="", network="shop")
        for action in ("received", "prerun", "postrun")[:events]
    )
    return made

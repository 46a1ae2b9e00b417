"""The scheduled tasks: the relay of the outbox, and the nightly purge."""

from datetime import timedelta

from ingest import scratch, store
from ingest.models import Batch
from ingest.tasks import app, ingest


def start(batch: Batch) -> str:
    """Return the ID of the batch's call; all sends with one key are one call."""
    return ingest.options(key=batch.id, separate=True).send(batch).id


@app.task(every="5m", overlap="skip")
def relay() -> None:
    """Send the batches whose web process has died between its commit and its send."""
    for batch in store.unsent():
        mark_sent.send(batch.id, start(batch))  # both sends leave in one commit


@app.task
def mark_sent(batch_id: str, call_id: str) -> None:
    store.mark_sent(batch_id, call_id)


@app.task(cron="30 2 * * *", timezone="Europe/Berlin", overlap="skip", catchup="once")
def purge() -> int:
    return scratch.remove_older_than(timedelta(days=8))  # no batch is open for as long

"""The routes: `uvicorn ingest.web:api`.

They are plain functions, which FastAPI runs in threads, so SQLite does not block its event loop.
"""

from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import Annotated, Literal

from fastapi import BackgroundTasks, FastAPI, Header, HTTPException

from flowctl import Handle, PendingApproval
from flowctl.errors import Refused
from ingest import store
from ingest.models import Batch, Document, File, Report
from ingest.tasks import fetch, ingest, read_page, review
from ingest.upkeep import start

api = FastAPI()
User = Annotated[str, Header(alias="X-User")]  # use the login of your application instead


@dataclass
class Progress:
    status: str
    documents: dict[str, int]
    pages: dict[str, int]
    in_review: int
    report: Report | None


@api.post("/batches", status_code=202)
def announce(batch: Batch, background: BackgroundTasks) -> None:
    with store.transaction() as database:
        is_new = store.add(database, batch)
    if is_new:
        background.add_task(_send, batch)  # if this is lost, the relay sends the batch


@api.get("/batches/{batch_id}")
def progress(batch_id: str) -> Progress:
    handle = _handle(batch_id)
    run = handle.run_summary()
    _mark_if_never_started(batch_id, handle)
    return Progress(
        status=store.status(batch_id),
        documents=asdict(run.parts_of(fetch)),
        pages=asdict(run.parts_of(read_page)),
        in_review=run.waiting.get("approval", 0),
        report=handle.result() if handle.status == "finished" else None,
    )


@api.delete("/batches/{batch_id}", status_code=202)
def cancel(batch_id: str) -> None:
    handle = _handle(batch_id)
    try:
        handle.cancel()
    except Refused:
        raise HTTPException(409, "the batch has ended") from None
    _mark_if_never_started(batch_id, handle)


@api.get("/reviews")
def reviews(tenant: str) -> list[PendingApproval[Document]]:
    return review.pending(tags={"tenant": tenant})


@api.put("/batches/{batch_id}/reviews/{name}", status_code=204)
def decide(batch_id: str, name: str, decision: Literal["approved", "rejected"], user: User) -> None:
    batch, _ = _find(batch_id)
    if name not in batch.files:
        raise HTTPException(404, "no such file")
    file = File(batch.id, batch.tenant, name)
    if store.decide(file, decision) == decision:
        return None  # it is early, and `triage` will find it
    act = review.approve if decision == "approved" else review.reject
    for waiting in review.pending(tags={"batch": batch.id}, limit=len(batch.files)):
        if waiting.value.file == file:
            with suppress(Refused):
                return act(waiting.id, by=user)
    raise HTTPException(409, "it is decided already, or about to be listed in /reviews")


def _find(batch_id: str) -> tuple[Batch, str | None]:
    if found := store.find(batch_id):
        return found
    raise HTTPException(404, "no such batch")


def _send(batch: Batch) -> str:
    call_id = start(batch)
    store.mark_sent(batch.id, call_id)
    return call_id


def _handle(batch_id: str) -> Handle[Report]:
    batch, call_id = _find(batch_id)
    return ingest.handle(call_id or _send(batch))


def _mark_if_never_started(batch_id: str, handle: Handle[Report]) -> None:
    """A call that is cancelled before it has returned its steps has no handler to mark it."""
    if handle.status == "cancelled" and store.status(batch_id) == "open":
        store.close(batch_id, "cancelled")

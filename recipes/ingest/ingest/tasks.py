"""The flow of a batch: `flowctl apply ingest.tasks:app`."""

import asyncio
import logging
from typing import NoReturn

from flowctl import App, Composition, Fail, Failure, Retry
from ingest import outside, scratch, store
from ingest.models import Batch, Document, File, Page, Report, Verdict

log = logging.getLogger(__name__)
SETTINGS = {"shell": ["INGEST_DATA", "INGEST_TOKEN"]}
app = App("ingest", include=["ingest.upkeep"], env_file=[SETTINGS], retry=5, timeout="1m")
app.processor("tasks", concurrency=32, calls_per_executor=16)  # these mostly wait
app.processor("pages", concurrency=2)
app.on_start(outside.client)
review = app.approval("review", Document, timeout="8h")


@app.task(tags={"batch": "batch.id", "tenant": "batch.tenant"})
def ingest(batch: Batch) -> Composition[Report]:
    if store.status(batch.id) != "open":  # the relay was overtaken by a cancellation
        raise Fail(f"batch {batch.id} is closed")
    files = [File(batch.id, batch.tenant, name) for name in batch.files]
    work = (fetch | split | classify | index).map(files, on_failure="keep").then(finish, batch)
    return work.options(deadline=batch.deadline).catch(undo, batch.id)


@app.task(limit={"by": "file.tenant", "rate": "5/s"}, fair={"by": "file.tenant"})
def fetch(file: File) -> File:
    response = outside.client().download(file)
    if response.status == 429:
        raise Retry(after=response.retry_after)
    if response.status != 200:
        error = ConnectionError if response.status >= 500 else Fail
        raise error(f"batch {file.batch}: {file.name}: status {response.status}")
    scratch.save(file, response.text)
    return file


@app.task
def split(file: File) -> Composition[Document]:
    pages = [Page(file, number) for number in range(len(scratch.pages(file)))]
    return read_page.map(pages).then(assemble, file)


@app.task(processor="pages", timeout="30s", retry=1)
def read_page(page: Page) -> str:
    return scratch.pages(page.file)[page.number].strip()  # stands for text recognition


@app.task
def assemble(pages: list[str], file: File) -> Document:
    return Document(file, pages, Verdict("unclassified", risk=0))


@app.task
def classify(document: Document) -> Composition[Document]:
    verdict = (submit.s(document) | poll).options(deadline="1m").catch(keep_unclassified, document)
    return verdict.then(triage, document)


@app.task
def submit(document: Document) -> str:
    key = f"{document.file.batch}/{document.file.name}"
    return outside.client().submit(document.pages, idempotency_key=key)


@app.task
def poll(job: str) -> Verdict:
    if verdict := outside.client().verdict(job):
        return verdict
    raise Retry(after="2s")


@app.task
def keep_unclassified(failure: Failure, document: Document) -> Verdict:
    if failure.type != "deadline":
        raise failure
    return document.verdict


@app.task
def triage(verdict: Verdict, document: Document) -> Composition[Document] | Document:
    document.verdict = verdict
    decision = store.decide(document.file, "asked") if verdict.risk > 0.8 else "approved"
    if decision == "rejected":  # before it was asked for
        raise Failure("rejected")
    return review.s(document) if decision == "asked" else document


@app.task
async def index(document: Document) -> str:
    await asyncio.to_thread(outside.client().index, document)
    return document.file.name


@app.task
def finish(outcomes: list[str | Failure], batch: Batch) -> Report:
    by_name = zip(batch.files, outcomes, strict=True)
    failures = {name: outcome for name, outcome in by_name if isinstance(outcome, Failure)}
    bad = [name for name, failure in failures.items() if failure.type != "rejected"]
    if len(bad) > 0.2 * len(batch.files):
        raise Fail(f"batch {batch.id} has too many bad files: {', '.join(bad)}")
    indexed = [name for name in batch.files if name not in failures]
    outside.client().remove(batch.id, keep=indexed)  # a failed `index` may have written
    scratch.remove(batch.id)
    store.close(batch.id, "complete")
    return Report(indexed, {name: str(failure) for name, failure in failures.items()})


@app.task(retry=20)
def undo(failure: Failure, batch_id: str) -> NoReturn:
    log.warning("batch %s is undone after %s", batch_id, failure)
    outside.client().remove(batch_id)
    scratch.remove(batch_id)
    store.close(batch_id, failure.type if failure.type in ("cancelled", "deadline") else "failed")
    raise failure

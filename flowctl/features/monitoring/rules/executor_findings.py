"""The findings about forks and memory limits that workers report of their executors. Pure."""

from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import duration, plural, size
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import ForkReport, Worker
from flowctl.model.networks.flow import Processor
from flowctl.planning.findings import about

_REMEDY = "move that into `on_start`, or remove `fork_executors`"
_CELERY_REMEDY = "move that into a handler of `worker_process_init`, or set `fork_executors: false`"


def has_findings(worker: Worker) -> bool:
    """Return whether `of_executors` needs a worker."""
    report = worker.call_report
    return bool(report and (report.forks or report.memory_repeats or report.first_call_bytes))


def of_executors(processor: Processor, workers: Sequence[Worker]) -> Iterator[Finding]:
    """Yield what the workers of a processor, which are among `workers`, report."""
    reports = [
        worker.call_report
        for worker in workers
        if worker.call_report
        if (worker.network, worker.processor) == (processor.network, processor.name)
    ]

    if repeats := sum(report.memory_repeats for report in reports):
        text = (
            f"{processor.address}: `memory` has killed and repeated {plural(repeats, 'call')} "
            "in the last hour"
        )
        remedy = "set `replace_after: {memory: SIZE}` below `memory`, or raise `memory`"
        yield about(processor, text, remedy, Severity.WARNING)

    if peak := max((report.first_call_bytes for report in reports), default=0):
        yield _of_early_replacements(processor, peak)
    if forks := [report.forks for report in reports if report.forks]:
        yield _of_forks(processor, forks)


def _of_early_replacements(processor: Processor, peak: int) -> Finding:
    text = (
        f"{processor.address}: executors are replaced after every call, "
        f"because the import and one call take {size(peak)}"
    )
    is_own = processor.spec.replace_after.memory
    setting = "replace_after.memory" if is_own else "worker_max_memory_per_child"
    return about(processor, text, f"raise `{setting}` above that")


def _of_forks(processor: Processor, reports: Sequence[ForkReport]) -> Finding:
    if inherited := max(report.inherited for report in reports):
        text = (
            f"{processor.address}: the import leaves {inherited}; forked executors share "
            "connections and files, and lose threads"
        )
        return about(processor, text, _CELERY_REMEDY)

    if obstacles := max(report.obstacles for report in reports):
        text = (
            f"{processor.address}: executors are not forked, because the import leaves {obstacles}"
        )
        return about(processor, text, _CELERY_REMEDY if processor.spec.source.celery else _REMEDY)

    memory = size(sum(report.saved_bytes for report in reports))
    seconds = duration(sum(report.saved_seconds for report in reports))
    text = (
        f"{processor.address}: each executor imports the code; forks would save up to {memory} "
        f"of memory, and {seconds} of CPU time at each deploy"
    )
    return about(processor, text, "set `fork_executors: true`")

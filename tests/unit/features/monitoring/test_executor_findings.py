"""What workers report about forks and `memory` becomes findings of their processor."""

from flowctl.features.monitoring.rules.executor_findings import has_findings, of_executors
from flowctl.model.cluster.fleet import CallReport, ForkReport
from tests.support import fleets


def test_repeats_and_savings_are_summed_over_the_workers_of_a_processor() -> None:
    processor = fleets.processor()
    forks = ForkReport(saved_bytes=300 << 20, saved_seconds=6.0)
    report = CallReport(memory_repeats=2, forks=forks)
    deployments = f"{processor.name}.deploy1", f"{processor.name}.deploy2", "other.deploy1"
    workers = [fleets.worker(name, call_report=report) for name in deployments]
    repeats, saving = of_executors(processor, workers)
    assert repeats.is_failure
    assert "`memory` has killed and repeated 4 calls" in repeats.text
    assert "600" in saving.text
    assert (saving.is_failure, saving.remedy) == (False, "set `fork_executors: true`")
    assert list(of_executors(processor, workers[2:])) == []


def test_findings_of_a_celery_application_name_its_settings() -> None:
    processor = fleets.processor()
    reports = (
        CallReport(first_call_bytes=90 << 20),
        CallReport(forks=ForkReport(inherited="a pipe")),
    )
    workers = [fleets.worker(f"{processor.name}.deploy1", call_report=report) for report in reports]
    assert all(map(has_findings, workers))
    replaced, shared = of_executors(processor, workers)
    assert "replaced after every call" in replaced.text
    assert "worker_max_memory_per_child" in replaced.remedy
    assert "leaves a pipe" in shared.text
    assert "worker_process_init" in shared.remedy

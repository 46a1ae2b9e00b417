import os
import time
from pathlib import Path

from agentd.host import resources


def test_the_host_is_measured(tmp_path: Path) -> None:
    seen = resources.measure_host(tmp_path)
    assert seen.cores == resources.CORES >= 1
    assert 0 < seen.memory_available < seen.memory_total
    assert 0 < seen.disk_free <= seen.disk_total
    assert 0.0 <= seen.cpu_percent <= 100.0


def test_process_usage_is_summed_and_dead_processes_count_zero() -> None:
    meter = resources.UsageMeter()
    meter.measure([os.getpid()])
    enough = time.process_time() + 0.05  # the kernel reports CPU time in ticks of 10 ms
    while time.process_time() < enough:
        sum(range(10_000))
    usage = meter.measure([os.getpid(), 2**22 + 1])
    assert usage.cpu_percent > 0.0
    assert usage.memory > 1 << 20
    assert meter.measure([]) == (0.0, 0, 0, {})

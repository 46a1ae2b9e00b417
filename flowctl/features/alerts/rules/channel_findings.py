"""Whether alerts would reach somebody, whichever scheduler leads."""

from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import first_of
from flowctl.model.cluster.alerts import StoredChannel, is_watchdog
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import Scheduler

CHECK = "alerts"
_SET = "flowctl alerts set-channel NAME"
_KEYS = "correct the channel, or give that host the keys for secrets: see docs/guides/secrets.md"


def check_channels(
    stored: Sequence[StoredChannel], schedulers: Sequence[Scheduler], *, is_production: bool
) -> Iterator[Finding]:
    """Yield the schedulers that cannot use a channel, or else which channels there are."""
    stored = [channel for channel in stored if not is_watchdog(channel.address)]
    running = [scheduler for scheduler in schedulers if scheduler.is_running]
    reports = {scheduler.name: scheduler.alerting for scheduler in running if scheduler.alerting}

    problems = [
        (f"scheduler {name} cannot use the channel {fault}", _KEYS)
        for name, report in reports.items()
        for fault in report.faults
    ]

    without = [name for name, report in reports.items() if not (report.channels or report.faults)]
    is_in_settings = len(without) < len(reports)
    if not stored and without and is_in_settings:
        problems.append((f"only some schedulers have a channel, not {first_of(without)}", _SET))

    yield from (Finding(CHECK, Severity.NOTICE, text, remedy) for text, remedy in problems)
    if problems:
        return

    if stored:
        names = first_of([channel.name for channel in stored])
        yield Finding(CHECK, Severity.OK, f"channels: {names}")
    elif is_in_settings:
        yield Finding(CHECK, Severity.OK, "each scheduler has channels in its settings")
    elif all(scheduler.alerting for scheduler in running):  # a new leader may not have reported
        severity = Severity.NOTICE if is_production else Severity.OK
        yield Finding(CHECK, severity, "no channel, so alerts reach nobody", _SET)

"""What a check reports about an object, the cluster or the installation."""

from enum import StrEnum

from msgspec import Struct


class Severity(StrEnum):
    """How much a finding matters."""

    OK = "ok"  # the check passed
    NOTICE = "notice"  # nothing is broken: work waits for a user or a limit, or attention is due
    PENDING = "pending"  # an object is on its way to the desired state
    WARNING = "warning"  # calls failed or a critical alert is active, but the cluster works
    ERROR = "error"  # a part of the cluster does not work
    CRITICAL = "critical"  # the installation cannot be used


class Finding(Struct, frozen=True):
    """The result of a check, as `status`, `why`, `doctor`, alerts and the cockpit show it."""

    check: str
    """The name of the check, which `doctor` shows."""
    severity: Severity
    text: str
    """One line that names the object."""
    remedy: str = ""
    details: str = ""
    """The continuation of the text, with its separator. It may quote payloads, so it is never
    stored.
    """
    kind: str = ""
    """The kind of the object; empty if the finding is about the whole cluster or installation."""
    name: str = ""
    network: str = ""
    processor: str = ""
    """The processor that the object is, or belongs to."""
    failing_task: str = ""
    """The `processor.socket` whose failures it reports, if those of one."""
    running_call: str = ""
    """The beginning of the ID of the call that does not end, if it reports one."""

    @property
    def sentence(self) -> str:
        """The text with its remedy."""
        return f"{self.text}; {self.remedy}" if self.remedy else self.text

    @property
    def is_problem(self) -> bool:
        """Whether the cluster is not in its desired state, so that `flowctl status` fails."""
        return self.severity in (Severity.PENDING, Severity.ERROR, Severity.CRITICAL)

    @property
    def is_failure(self) -> bool:
        """Whether something failed; the cockpit shows these first."""
        return self.severity in (Severity.WARNING, Severity.ERROR, Severity.CRITICAL)

    @property
    def grade(self) -> str:
        """The severity in the terms of `flowctl doctor`: `ok`, `warn` or `fail`."""
        return {Severity.OK: "ok", Severity.CRITICAL: "fail"}.get(self.severity, "warn")

"""Findings as tables of `flowctl doctor` and `flowctl why`, and in details; the systemd units.

A `Finding` is the result of one check, with its remedy. The keys of the fields, such as `said`, are
those of `-o json`, so they must not change.
"""

from collections.abc import Iterable
from functools import partial

from msgspec.structs import replace

from flowctl.model.cluster.findings import Finding
from flowctl.output.render.basics.table import Field, Sheet, attributes, build

FINDINGS = (
    *attributes("check grade"),
    Field("said", lambda finding: finding.text, title="RESULT"),
    Field("remedy"),
)

REASONS = (
    Field("what", lambda finding: finding.text + finding.details, title="CAUSE"),
    Field("remedy", title="TRY"),
)
findings = partial(build, "findings", FINDINGS, name=lambda finding: str(finding.check))

reasons = partial(build, "reasons", REASONS, name=lambda finding: str(finding.text))


def with_findings(sheet: Sheet, object_findings: Iterable[Finding]) -> Sheet:
    """Return the details of an object, beginning with the findings about it."""
    rows = tuple(("finding", finding.sentence) for finding in object_findings)
    return replace(sheet, properties=(*rows, *sheet.properties))


UNITS = (
    *attributes("name installed enabled active"),
    Field("sentence", title="ACTIVITY"),
)
units = partial(build, "units", UNITS)

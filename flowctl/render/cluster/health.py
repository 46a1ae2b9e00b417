"""Tables of `flowctl doctor`, `flowctl why` and the systemd units."""

from __future__ import annotations

from functools import partial

from flowctl.render.basics.table import Field, attributes, build

FINDINGS = (
    *attributes("check grade"),
    Field("said", title="RESULT"),
    Field("remedy"),
)

REASONS = (
    Field("what", title="CAUSE"),
    Field("remedy", title="TRY"),
)
findings = partial(build, "findings", FINDINGS, name=lambda finding: str(finding.check))

reasons = partial(build, "reasons", REASONS, name=lambda reason: str(reason.what))

UNITS = (
    *attributes("name installed enabled active"),
    Field("sentence", title="ACTIVITY"),
)
units = partial(build, "units", UNITS)

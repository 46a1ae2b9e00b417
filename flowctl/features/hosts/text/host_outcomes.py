"""The tables of what the `host` commands have done."""

from functools import partial

from flowctl.output.render.basics.table import Field, attributes, build, short

OUTCOMES = (
    Field("host"),
    Field("done", title="INSTALLATION"),
    *attributes("agent status scheduler"),
    Field("release", title="VERSION"),
    Field("keeper", title="MANAGED BY"),
    Field("said", lambda row: row.message, show=short(80), title="MESSAGE"),
)
outcomes = partial(build, "hosts", OUTCOMES, name=lambda row: str(row.host))

PASSWORDS = (
    Field("host"),
    Field("done", title="PASSWORDS"),
    Field("agent"),
    Field("said", lambda row: row.message, show=short(80), title="MESSAGE"),
)
passwords = partial(build, "hosts", PASSWORDS, name=lambda row: str(row.host))

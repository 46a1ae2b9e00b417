"""The table of networks with their health."""

from functools import partial

from flowctl.base.text.formatting import age
from flowctl.output.render.basics.table import Field, attributes, number, short
from flowctl.output.render.networks.flow_tables import LOCK, table_with_locks_and_pauses

FLOWS = (
    *attributes("name status"),
    LOCK,
    Field("sockets", right=True),
    Field("concurrency", lambda row: row.concurrency, right=True),
    Field("running_concurrency", lambda row: row.running_concurrency, right=True, title="RUNNING"),
    Field("workers", right=True),
    Field("waiting", show=number, right=True),
    Field("dead", show=number, right=True),
    Field("ready", show=number, right=True, wide=True, title="MESSAGES"),
    *attributes("processors plugs", right=True, wide=True),
    Field("revision", right=True, wide=True),
    Field("updated_at", show=age, wide=True, title="CHANGED"),
    Field("reason", show=short(60)),
)
flows = partial(table_with_locks_and_pauses, "networks", FLOWS)

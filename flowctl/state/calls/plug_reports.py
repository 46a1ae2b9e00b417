"""Which plugs each worker sends its results over, so that a command can wait until a new one is in use.

A report is a row among the leases, with a checksum of the plugs as its term.
"""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Collection, Iterable

from flowctl.model.cluster.reports import Confirmation, process_name
from flowctl.model.networks.flow import Plug
from flowctl.model.states import ALIVE, WorkerStatus
from flowctl.state.db.bulk_sql import insert_rows
from flowctl.state.db.database import Repository, snapshot, telemetry_writing
from flowctl.state.db.rows import select
from flowctl.state.db.tables import AgentRow, PlugRow, WorkerRow
from flowctl.state.db.traffic_tables import LeaseRow
from flowctl.state.networks import flow_queries, network_links

_PREFIX = "plugs/"
ARE_PLUG_REPORTS = (LeaseRow.name > _PREFIX) & (LeaseRow.name < "plugs0")  # "0" follows "/"
_REPLACE = "ON CONFLICT (name) DO UPDATE SET holder = excluded.holder, term = excluded.term"


class PlugReports(Repository):
    """The report of each deployment's worker."""

    @telemetry_writing
    def report_plugs(self, worker: Confirmation, outbound: Iterable[Plug]) -> None:
        """Record that a worker uses these plugs for the calls that it receives from now on."""
        name = f"{_PREFIX}{worker.network}/{worker.deployment}"
        row = (name, process_name(worker.worker, worker.pid), _checksum(outbound), 0)
        insert_rows(
            self.database, "lease", ("name", "holder", "term", "expires_at"), [row], _REPLACE
        )

    @snapshot
    def with_old_plugs(self, network: str, processors: Collection[str]) -> list[str]:
        """Return those of these processors whose running workers have not read their present plugs.

        Workers of earlier releases report nothing, and count as up to date.
        """
        reports = dict(select(self.database, [LeaseRow.holder, LeaseRow.term], ARE_PLUG_REPORTS))
        plugs = flow_queries.plugs(self.database, PlugRow.network == network)
        outbound: dict[str, list[Plug]] = defaultdict(list)
        for plug in (*plugs, *network_links.from_network(self.database, network)):
            outbound[plug.spec.source.partition(".")[0]].append(plug)
        alive = AgentRow.select(AgentRow.name).where(AgentRow.status.in_(sorted(ALIVE)))
        workers = select(
            self.database,
            (WorkerRow.processor, WorkerRow.name, WorkerRow.pid),
            WorkerRow.network == network,
            WorkerRow.status == WorkerStatus.RUNNING,
            WorkerRow.agent.in_(alive),
        )
        late = {
            processor
            for processor, name, pid in workers
            if processor in processors
            and reports.get(process_name(name, pid)) not in (None, _checksum(outbound[processor]))
        }
        return sorted(late)


def _checksum(plugs: Iterable[Plug]) -> int:
    """Return a number that changes with the plugs; later releases must compute the same one."""
    lines = (
        f"{plug.queue} {plug.spec.source} {plug.spec.kind} {plug.spec.route} {plug.spec.argument}"
        for plug in plugs
    )
    return zlib.crc32("\n".join(sorted(lines)).encode())

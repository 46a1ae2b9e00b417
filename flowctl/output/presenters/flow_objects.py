"""Listings and details of what a network contains, except its messages.

A page imports what only it needs, since a listing spends most of its time on imports.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from flowctl.model.addresses import address_of, dead_queue
from flowctl.model.networks.embedding import with_totals
from flowctl.model.networks.flow import Network, Socket
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.searches import RowFilter, search
from flowctl.output.render.basics.table import Sheet, Table, bounded_table
from flowctl.output.render.networks import flow_tables as flow_views
from flowctl.services.control import Control
from flowctl.services.object_names import environment_of
lazy from flowctl.features.monitoring.services import queue_rates
lazy from flowctl.features.monitoring.services.checks import refused_deliveries
lazy from flowctl.features.monitoring.text import queue_rates as level_views
lazy from flowctl.output.render.calls import call_tables as traffic_views
lazy from flowctl.output.render.calls import joins as join_views
lazy from flowctl.output.render.calls.waits import waits
lazy from flowctl.output.render.cluster import fleet as fleet_views
lazy from flowctl.output.render.cluster.health import with_findings
lazy from flowctl.planning import socket_state
lazy from flowctl.services.cluster import fleet, health, locks, processors
lazy from flowctl.services.editing import library
lazy from flowctl.services.networks import (
    networks,
    plugs,
    sockets,
    unfinished_removals,
    webhook_addresses,
)
lazy from flowctl.services.records import events
lazy from flowctl.services.waits import joins
lazy from flowctl.services.waits.waits import of_sockets


def _list_networks(control: Control, _selection: Selection) -> Table:
    listed = locks.with_locks(control, networks.list_networks(control))
    deleted = [
        Network(
            id="",
            name=entry.network,
            receipt="",
            revision=0,
            created_at=entry.at,
            updated_at=entry.at,
        )
        for entry in unfinished_removals.find(control)
    ]
    live = health.with_live_status(control, "")
    environments = {one.name: environment_of(control, one.name) for one in (*listed, *deleted)}
    table = flow_views.networks(listed, live, control.clock.now(), environments, deleted)
    return table if listed or deleted else replace(table, footer="no apps or networks")


def _describe_network(control: Control, name: str) -> Sheet:
    return flow_views.network_sheet(networks.topology(control, name), control.clock.now())


def _list_processors(control: Control, selection: Selection) -> Table:
    listed = with_totals(
        locks.with_locks(control, processors.list_processors(control, selection.network))
    )
    return flow_views.processors(listed, control.clock.now())


def _describe_processor(control: Control, name: str) -> Sheet:
    now = control.clock.now()
    processor = locks.with_locks(control, [processors.find(control, name)])[0]
    (processor,) = with_totals([processor], processors.with_copies(control, processor))
    processor_sockets = sockets.list_sockets(control, processor.network, processor.name)
    deployments = fleet.deployments(control, processor.network, processor.name)
    workers = fleet.with_releases(
        control, fleet.workers(control, processor.network, processor.name)
    )
    event_query = events.EventQuery(
        kind="processor", object=processor.name, network=processor.network
    )
    recorded = events.listed(control, event_query, limit=10).referring_to(
        f"flowctl events processor {processor.name}"
    )
    tables = (
        *_wait_tables(control, processor_sockets),
        ("Deployments", fleet_views.deployments(deployments, now)),
        ("Workers", fleet_views.workers(workers, now)),
        ("Events", bounded_table(recorded, lambda rows: traffic_views.events(rows, now))),
    )
    newer = next((outdated.newest for outdated in library.find_outdated(control, [processor])), 0)
    sheet = flow_views.processor_sheet(processor, processor_sockets, tables, now, newer)
    obstacles = socket_state.find_obstacles(
        health.live(control, processor), among=socket_state.BLOCKS
    )
    obstacles += socket_state.held_sockets(processor).values()
    return with_findings(sheet, [obstacle.finding for obstacle in obstacles])


def _list_sockets(control: Control, selection: Selection) -> Table:
    listed = sockets.list_sockets(control, selection.network, selection.processor)
    return flow_views.sockets(listed, control.clock.now())


def _describe_socket(control: Control, name: str) -> Sheet:
    socket = sockets.find(control, name)
    all_plugs = plugs.list_plugs(control, socket.network)
    now = control.clock.now()
    first_joins = joins.of_socket(control, socket).referring_to("flowctl ls joins -o json")
    waiting = bounded_table(first_joins, lambda rows: join_views.joins(rows, now))
    rates_table = _queue_rates_table(
        control, socket.network, socket.queue, dead_queue(socket.queue)
    )
    sheet = flow_views.socket_sheet(
        sockets.as_shown(control, socket), all_plugs, now, waiting, rates_table
    )
    all_tables = (*sheet.tables, *_wait_tables(control, [socket]))
    sheet = replace(sheet, tables=all_tables, cuts=waiting.cuts)
    sheet = _with_webhook(control, sheet, socket)
    processor = processors.find(control, address_of(socket.network, socket.processor))
    obstacle = socket_state.held_sockets(processor).get(socket.name)
    if socket.spec.webhook is None and obstacle is None:
        return sheet
    refused = refused_deliveries(control, socket.network)
    socket_findings = [finding for finding in refused if finding.name == socket.name]
    if obstacle:
        socket_findings.insert(0, obstacle.finding)
    return with_findings(sheet, socket_findings)


def _with_webhook(control: Control, sheet: Sheet, socket: Socket) -> Sheet:
    if not socket.spec.webhook:
        return sheet

    path = webhook_addresses.visible_paths(control, socket.network).get(socket.name, "")
    return flow_views.with_webhook(sheet, socket, socket.spec.webhook, path)


def _wait_tables(control: Control, waiting_sockets: Sequence[Socket]) -> list[tuple[str, Table]]:
    """Return the table of what waits at these sockets of one network, if anything does."""
    if not waiting_sockets:
        return []
    network_plugs = plugs.list_plugs(control, waiting_sockets[0].network)
    socket_waits = of_sockets(control, waiting_sockets, network_plugs)
    return [("Waits", waits(socket_waits, control.clock.now()))] if socket_waits else []


def _queue_rates_table(control: Control, network: str, *names: str) -> Table:
    rates = queue_rates.list_rates(control, network)
    selected = [queue for queue in rates if queue.name in names]
    return level_views.levels(selected, control.clock.now())


def _list_joins(control: Control, selection: Selection) -> Table:
    first_joins = joins.oldest(control, selection.network, selection.processor)
    return bounded_table(first_joins, lambda rows: join_views.joins(rows, control.clock.now()))


def _all_joins(control: Control, selection: Selection) -> Iterator[Table]:
    listed = joins.list_joins(control, selection.network, selection.processor)
    yield join_views.joins(listed, control.clock.now())


def _search_joins(control: Control, selection: Selection, matching: RowFilter) -> Table:
    return search(_all_joins(control, selection), matching, joins.MOST_PILES, "oldest")


def _describe_join(control: Control, name: str) -> Sheet:
    row, values = joins.find(control, name)
    return join_views.join_sheet(row, values, control.clock.now())


def _list_tasks(control: Control, selection: Selection) -> Table:
    listed = sockets.list_sockets(control, selection.network)
    table = flow_views.tasks(listed, control.clock.now())
    if table.rows or not listed:
        return table
    return replace(table, footer="no worker has loaded the code of a task; see flowctl status")


def _describe_task(control: Control, name: str) -> Sheet:
    task, users = sockets.task(control, name)
    sheet = flow_views.task_sheet(task, users, control.clock.now())
    for socket in users:
        sheet = _with_webhook(control, sheet, socket)
    return sheet


def _list_plugs(control: Control, selection: Selection) -> Table:
    return flow_views.plugs(plugs.list_plugs(control, selection.network), control.clock.now())


def _describe_plug(control: Control, name: str) -> Sheet:
    plug = plugs.find(control, name)
    source, target = plugs.ends(control, plug)
    rates_table = _queue_rates_table(control, plug.network, plug.queue)
    return flow_views.plug_sheet(plug, source, target, control.clock.now(), rates_table)


PAGES = {
    "network": Page(_list_networks, _describe_network),
    "processor": Page(_list_processors, _describe_processor),
    "socket": Page(_list_sockets, _describe_socket),
    "task": Page(_list_tasks, _describe_task),
    "join": Page(_list_joins, _describe_join, _all_joins, _search_joins),
    "plug": Page(_list_plugs, _describe_plug),
}
"""Read by `kinds.py`, which imports this module by its name."""

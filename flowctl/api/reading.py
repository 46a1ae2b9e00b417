"""Read objects, messages and logs.

The documents are the same as those of `flowctl ls`, `show`, `queue peek` and `logs`.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from starlette.requests import Request
from starlette.responses import Response

from flowctl.api.access import call_id_of, check, token_of
from flowctl.api.documents import json_response, with_warnings
from flowctl.api.fixed_operations import query_parameters
from flowctl.base.text.environments import name_in
from flowctl.client.session import ClientSession
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.tags import selector
from flowctl.model.cluster.access import Right, Token
from flowctl.model.cuts import Cut
from flowctl.model.states import CallStatus
from flowctl.output.presenters import kinds
from flowctl.output.presenters.queues import message_table
from flowctl.output.presenters.selection import KINDS_OF_OPTION, Selection
from flowctl.output.render.basics.kinds import kind_of, plural_of
from flowctl.output.render.basics.table import VERSION, Document, Table, builtin, listing, single
from flowctl.output.render.calls.failures import explanations
from flowctl.output.render.calls.found_runs import found_table
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
from flowctl.services.object_names import scope
from flowctl.services.records.call_selectors import selecting
from flowctl.services.records.tagged_lines import with_tags
lazy from flowctl.services.logs import logs, remote_logs
lazy from flowctl.services.queues import queues
lazy from flowctl.services.repairs import failed_calls, failures
lazy from flowctl.services.runs import found_runs as search

MAX_ROWS = 1000
ROWS = 100
_LOGS_TIMEOUT = 3.0
"""Seconds to wait for the logs of other hosts."""
_NEXT_PAGE = "the parameter `page` returns the next"
_MORE_OF_KIND = {
    "call": _NEXT_PAGE,
    "approval": _NEXT_PAGE,
    "schedule": _NEXT_PAGE,
    "join": "`flowctl ls joins -o json` lists all",
}
_LIST_OPERATION = "list_objects"
_SHOW_OPERATION = "show_object"
"""The two operations whose parameters depend on the kind."""
_KINDS_OF_PARAMETER = KINDS_OF_OPTION | {"rows": (*KINDS_OF_OPTION["rows"], "approval")}


class _Answer(NamedTuple):
    """A document, and why rows may be missing from it."""

    document: Document
    cuts: tuple[Cut, ...] = ()
    more: str = "the parameter `limit` returns more"
    """How a client raises the limit."""


def _more_rows(rows: int, command: str) -> str:
    """Return how a client gets more than `rows`; beyond the maximum, only a command does."""
    if rows < MAX_ROWS:
        return f"the parameter `rows` returns more, up to {MAX_ROWS:,}"
    return f"select fewer, or use `flowctl {command}`"


def _ignored_parameters(request: Request, operation: str) -> list[str]:
    """Return a warning for each parameter that an operation does not use."""
    if operation == _LIST_OPERATION:
        kind = _kind_of_request(request)
        declared = query_parameters()["list_runs" if kind == "run" else operation]
        used = {name for name in declared if kind in _KINDS_OF_PARAMETER.get(name, ())}
        reason = f" for {plural_of(kind)}"
    elif operation == _SHOW_OPERATION and not _names_all_versions(request):
        used = set()
        reason = " for a single object"
    else:
        used = query_parameters()[operation]
        reason = f"; this route has {', '.join(sorted(used))}"

    ignored = (name for name in request.query_params if name not in {*used, "network"})
    return [f"the parameter `{name}` is ignored{reason}" for name in ignored]


def _listed(table: Table, more: str, **other_keys: object) -> _Answer:
    return _Answer(listing(table) | other_keys, table.cuts, more)


class ReadHandlers:
    """Handlers that only read."""

    def __init__(self, session: ClientSession) -> None:
        self._session = session

    async def listing(self, request: Request) -> Response:
        """Return the objects of a kind."""
        return await self._answer(request, self._read_listing, _LIST_OPERATION)

    async def one(self, request: Request) -> Response:
        """Return one object."""
        return await self._answer(request, self._read_one, _SHOW_OPERATION)

    async def messages(self, request: Request) -> Response:
        """Return the oldest messages of a queue."""
        return await self._answer(request, self._read_messages, "peek_queue")

    async def find(self, request: Request) -> Response:
        """Return the runs that match tags, and where they are."""
        return await self._answer(request, _found_runs, "find_runs")

    async def logs(self, request: Request) -> Response:
        """Return the newest lines of the logs of all hosts."""
        return await self._answer(request, self._read_logs, "show_logs")

    async def explanations(self, request: Request) -> Response:
        """Return what failed calls have in common."""
        return await self._answer(request, self._read_explanations, "explain_errors")

    async def _answer(
        self, request: Request, read: Callable[[Request, Control], _Answer], operation: str
    ) -> Response:
        """Call `read` in a thread, with the rights of the request's token, and return its JSON."""

        def act() -> _Answer:
            token = token_of(self._session, request)
            control = scope_control(
                self._session.control, token, request.query_params.get("network", "")
            )
            return read(request, control)

        document, cuts, more = await asyncio.to_thread(act)
        warnings = [cut.sentence(more) for cut in cuts] + _ignored_parameters(request, operation)
        return with_warnings(json_response(document), warnings)

    def _read_listing(self, request: Request, control: Control) -> _Answer:
        kind = _kind_of_request(request)
        query = request.query_params
        rows = _query_number(request, "rows", ROWS, MAX_ROWS)
        page = _query_number(request, "page", 1, 1_000_000)

        statuses = tuple(query.getlist("status"))
        call_filter = CallFilter(
            socket=query.get("socket", ""),
            processor=query.get("processor", ""),
            run_id=query.get("run", ""),
            status=() if kind == "run" else tuple(map(_parse_status, statuses)),
            since=moment(query.get("since", ""), control.clock.now()),
            until=moment(query.get("before", ""), control.clock.now()),
            ascending="ascending" in query,
        )

        tags = query.getlist("tag")
        ran_by = query.get("ran_by", "")
        if kind in ("call", "run"):
            call_filter = selecting(control, call_filter, tags, ran_by)
        elif kind == "schedule":
            call_filter = selecting(control, call_filter, tags)

        table = kinds.page(
            control,
            kind,
            Selection(
                network=control.settings.network,
                processor=query.get("processor", ""),
                agent=query.get("agent", ""),
                calls=call_filter,
                run_statuses=statuses,
                run_waits=tuple(query.getlist("waits")),
                page=page,
                rows=rows,
                results=True,
            ),
        )

        total = {"total": table.total} if kind == "call" else {}
        more = _MORE_OF_KIND.get(kind) or _more_rows(rows, f"ls {plural_of(kind)} -o json")
        return _listed(table, more, **total)

    def _read_one(self, request: Request, control: Control) -> _Answer:
        kind = _kind_of_request(request)
        is_network = kind in ("network", "version", "rollout")
        name = name_in(request.path_params["name"], control.environment, is_network=is_network)
        if kind == "call":
            name = call_id_of(request)
        if _names_all_versions(request):
            return _versions_of(control, name, _query_number(request, "rows", ROWS, MAX_ROWS))
        try:
            sheet = kinds.sheet(control, kind, name)
        except InvalidInput as error:  # such as the beginning of several IDs
            raise NotFound(kind, name, message=error.message, remedy=error.remedy) from error
        return _Answer(single(sheet), sheet.cuts)

    def _read_messages(self, request: Request, control: Control) -> _Answer:
        queue = queues.find(control, request.path_params["name"])
        table = message_table(control, queue, _query_number(request, "limit", 50, MAX_ROWS))
        return _Answer(listing(table), table.cuts)

    def _read_explanations(self, request: Request, control: Control) -> _Answer:
        query = request.query_params
        now = control.clock.now()
        since, until = (moment(query.get(name, ""), now) for name in ("since", "before"))
        span = CallFilter(since=since, until=until)
        choice = failed_calls.Choice(
            processor=query.get("processor", ""),
            socket=query.get("socket", ""),
            type=query.get("type", ""),
            filter=selecting(control, span, query.getlist("tag"), query.get("ran_by", "")),
        )
        explained, left_out = failures.explain(control, choice)
        document = listing(explanations(explained, now)) | {"left_out": left_out}
        return _Answer(document, (Cut(left_out),) if left_out else ())

    def _read_logs(self, request: Request, control: Control) -> _Answer:
        query = request.query_params
        now = control.clock.now()
        log_filter = logs.Filter(
            names=tuple(query.getlist("name")),
            since=moment(query.get("since", ""), now),
            until=moment(query.get("until", ""), now, is_end=True),
            grep=query.get("grep", ""),
            network=control.settings.network,
            tags=selector(query.getlist("tag")),
        )
        log_filter = logs.restrict_filter(control, log_filter)

        hosts = remote_logs.request_logs(control, log_filter)
        try:
            others, silent = hosts.gather(control, _LOGS_TIMEOUT)
        finally:
            hosts.end()

        limit = _query_number(request, "limit", 200, 10_000)
        lines, cuts = logs.read(control, log_filter, limit, others, partial(logs.visible, control))

        items = builtin(with_tags(control, lines))
        document = {"version": VERSION, "kind": "logs", "items": items, "silent": list(silent)}
        missing = (Cut(hosts.why_missing(agent)) for agent in silent)
        return _Answer(document, (*cuts, *hosts.cuts, *missing))


def scope_control(control: Control, token: Token, network: str) -> Control:
    """Return a control for one network, or for all that a token permits.

    Raises:
        Denied: the token does not include the right to read.
        NotFound: it is limited to other networks.
    """
    network = network and scope(control, network)
    # Without a network, only the role is checked.
    check(token, Right.READ, network or next(iter(token.networks), ""))
    control = control.limit_to(token)
    network = network or control.settings.network
    return replace(control, settings=replace(control.settings, network=network))


def _found_runs(request: Request, control: Control) -> _Answer:
    if not (tags := selector(request.query_params.getlist("tag"))):
        raise InvalidInput("no tag given", remedy="GET /v1/find?tag=order=4711")
    rows = _query_number(request, "rows", search.ROWS, MAX_ROWS)
    table = found_table(search.find(control, tags, rows), control.clock.now())
    return _listed(table, _more_rows(rows, "ls runs --tag TAG -o json"))


def _names_all_versions(request: Request) -> bool:
    """Return whether the path names a network's versions: only a number selects one of them."""
    return _kind_of_request(request) == "version" and "@" not in request.path_params["name"]


def _versions_of(control: Control, network: str, rows: int) -> _Answer:
    """Return the versions of a network."""
    versions = kinds.page(control, "version", Selection(network=network, rows=rows))
    if not versions.names:
        raise NotFound("version", network, remedy="GET /v1/versions lists those of all networks")
    return _listed(versions, _more_rows(rows, "ls versions -o json"))


def _kind_of_request(request: Request) -> str:
    name = request.path_params.get("kind", "call")
    try:
        return kind_of(name)
    except InvalidInput as error:
        raise NotFound("kind", name, message=error.message, remedy=error.remedy) from error


def _query_number(request: Request, name: str, default: int, most: int) -> int:
    text = request.query_params.get(name, str(default))
    if not text.isdecimal() or not 1 <= int(text) <= most:
        raise InvalidInput(f"{name} must be a number from 1 to {most:,}")
    return int(text)


def _parse_status(text: str) -> CallStatus:
    try:
        return CallStatus(text)
    except ValueError as error:
        remedy = "one of " + ", ".join(CallStatus)
        raise InvalidInput(f'invalid call status "{text}"', remedy=remedy) from error

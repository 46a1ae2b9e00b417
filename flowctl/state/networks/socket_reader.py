"""Reads sockets with their tasks, and a few keys of their processors, in plain SQL.

A sender needs nothing else of a network, and importing peewee and the tables would take an eighth
of the time until its first send.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from flowctl.base import decoding
from flowctl.errors import NotFound
from flowctl.model.networks.flow import Argument, Socket, SocketSpec, Task, Track
from flowctl.state.db.database import Database, Repository, reading
from flowctl.state.db.stored_forms import moment, read_json, with_present_webhook

PAUSE_PREFIX = "paused/"
"""Precedes the ID of a paused socket in the name of a counter; see `socket_pauses.py`.

The rules and triggers of accounts contain it, too.
"""
_TASK = Task.__struct_fields__
_SOCKET = tuple(name for name in Socket.__struct_fields__ if name not in ("task", "paused"))
_COLUMNS = ", ".join([*(f'"t"."{name}"' for name in _TASK), *(f'"s"."{name}"' for name in _SOCKET)])
_SELECT = f"""SELECT {_COLUMNS},
    EXISTS (SELECT 1 FROM "counter" AS "c" WHERE c.name = '{PAUSE_PREFIX}' || s.id)
FROM "socket" AS "s" LEFT JOIN "task" AS "t"
    ON t.network = s.network AND t.processor = s.processor AND t.name = s.task"""
_PROCESSORS = "SELECT p.network, p.name, p.spec FROM processor AS p"
_TIMES = ("created_at", "updated_at", "timed_at")
_decode_spec = partial(decoding.decode, kind=SocketSpec)
_decode_arguments = partial(decoding.decode, kind=tuple[Argument, ...])


class _Frameworks(Struct):
    """The keys of a `Source` that name an application."""

    celery: str = ""
    django: str = ""


class _ProcessorKeys(Struct):
    """The keys of a `ProcessorSpec` that senders read."""

    source: _Frameworks
    track: Track = Track.ALL
    typed: bool = False


class SocketReader(Repository):
    """The sockets of all networks."""

    @reading
    def matching(self, *, network: str = "", processor: str = "", name: str = "") -> list[Socket]:
        """Return the sockets with these values; an empty one matches all."""
        given = {"network": network, "processor": processor, "name": name}
        values = {column: value for column, value in given.items() if value}
        conditions = [f"s.{column} = {self.database.driver.parameter}" for column in values]
        return read_sockets(self.database, " AND ".join(conditions), list(values.values()))

    @reading
    def track(self, network: str, processor: str) -> Track:
        """Return which calls a processor records, or raise `NotFound`."""
        mark = self.database.driver.parameter
        query = f"{_PROCESSORS} WHERE p.network = {mark} AND p.name = {mark}"
        for _, _, spec in self.database.execute(query, [network, processor]).fetchall():
            return _processor_keys(spec).track
        raise NotFound("processor", processor)

    @reading
    def application_processors(self, framework: str) -> set[tuple[str, str]]:
        """Return network and name of the processors whose source has the key `framework`."""
        return {
            (network, name)
            for network, name, spec in self.database.execute(_PROCESSORS).fetchall()
            if getattr(_processor_keys(spec).source, framework)
        }

    @reading
    def are_apps(self, network: str = "") -> bool:
        """Return whether a network, or each network, is an App; `words_for` has the same rule."""
        where = f"WHERE p.network = {self.database.driver.parameter}" if network else ""
        cursor = self.database.execute(f"{_PROCESSORS} {where}", [network] if network else [])
        is_app: dict[str, bool] = {}
        for name, _, spec in cursor.fetchall():
            is_app[name] = is_app.get(name) or _processor_keys(spec).typed
        return bool(is_app) and all(is_app.values())


def _processor_keys(spec: str) -> _ProcessorKeys:
    return read_json(partial(decoding.decode, kind=_ProcessorKeys), spec, "spec")


def read_sockets(database: Database, condition: str, values: Sequence[Any]) -> list[Socket]:
    """Return the sockets that meet a condition in SQL on the table `s`; all if it is empty."""
    where = f"WHERE {condition}" if condition else ""
    cursor = database.execute(f"{_SELECT} {where} ORDER BY s.network, s.name", values)
    return [_socket(row) for row in cursor.fetchall()]


def _socket(row: Sequence[Any]) -> Socket:
    *stored, is_paused = row[len(_TASK) :]
    fields = dict(zip(_SOCKET, stored, strict=True))
    for name in _TIMES:
        fields[name] = moment(fields[name])
    spec = read_json(_decode_spec, fields["spec"], "spec")
    fields["spec"] = with_present_webhook(spec, fields["spec"])
    return Socket(**fields, task=_task(row[: len(_TASK)]), paused=bool(is_paused))


def _task(row: Sequence[Any]) -> Task | None:
    fields = dict(zip(_TASK, row, strict=True))
    if fields["name"] is None:  # no worker has reported it yet
        return None
    fields["arguments"] = read_json(_decode_arguments, fields["arguments"], "arguments")
    return Task(**fields)

"""Marks for what is private to a network or a role, and all places where a user could find them.

Columns, routes and commands are discovered, so a new one is searched without being listed here.
`planted_network.py` plants the marks, and `acceptance/test_guarded_access.py` says who may read which.
"""

import re
import shlex
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from urllib.parse import quote
from zipfile import ZipFile, is_zipfile

import psycopg2
import requests
import typer

from flowctl.api.access import Limits
from flowctl.api.application import application
from flowctl.base import exit_codes
from flowctl.cli.app import app
from flowctl.cli.frame.lazy import LazyGroup, load
from flowctl.client.session import ClientSession
from flowctl.output.render.basics.kinds import plural_of
from flowctl.services.calls.known_access import KnownAccess
from flowctl.state.db.account_payloads import PARTLY_VISIBLE
from tests.acceptance.command_loop import CommandLoop, command_loop
from tests.support.api import Api

MARKS = {
    name: f"{name}-was-planted"
    for name in (
        "payload",  # inputs, results, emitted values, and tags from inputs
        "printed",
        "error",
        "code",
        "tag",
        "key",
        "comment",  # of a decision
        "secret",
        "deleted",  # everything of an earlier network with the same name
    )
}
Places = dict[str, str]
"""The text that a user reads in each place."""
Names = Mapping[str, Sequence[str]]
"""The objects that are tried as arguments, by kind."""

_NOT_RUN = frozenset(
    {
        *("demo", "dev", "ui", "serve", "listen", "wait"),  # they do not end
        *("get", "describe"),  # other names of `ls` and `show`
        *("init", "up", "down", "try", "run", "host", "service", "resident", "context"),
    }
)
"""Commands and groups that do not end, or act on machines instead of a cluster."""
_ENDLESS_FLAGS = frozenset({"--follow", "--watch", "--wait"})
_READERS = 6
_STREAM_SILENCE = 0.5
"""Seconds without an event after which a stream counts as read."""
_QUERIES = ("?rows=1000&limit=10000", f"?tag={MARKS['deleted']}")
_COLUMNS = """
SELECT table_name, quote_ident(column_name) FROM information_schema.columns
WHERE CASE WHEN table_schema = 'public'
    THEN has_column_privilege(quote_ident(table_name), column_name, 'SELECT') END
"""
"""With `AND`, Postgres may check the privilege first, which fails for the tables of other schemas."""


def leaks(places: Places, marks: Mapping[str, str]) -> list[str]:
    """Return `MARK in PLACE` for each mark that a place contains, also at any position in base64."""
    return [
        f"{name} in {place}"
        for name, mark in marks.items()
        for place, text in places.items()
        # An error message may repeat what the user has typed.
        if mark not in place and any(form in text for form in _forms(mark))
    ]


def _forms(mark: str) -> list[str]:
    parts = (mark[start : start + 12] for start in range(3))
    return [mark, *(b64encode(part.encode()).decode() for part in parts)]


def revealing(places: Places, marks: Mapping[str, str]) -> Places:
    """Return the places with a mark; of those that differ only in a call, one for each set of marks."""
    chosen: dict[tuple[str, ...], str] = {}
    for place, text in places.items():
        names = [leak.partition(" ")[0] for leak in leaks({place: text}, marks)]
        if names:
            chosen.setdefault((re.sub("[0-9a-f]{32}", "", place), *names), place)
    return {place: places[place] for place in chosen.values()}


def readable_columns(url: str) -> Places:
    """Return the content of each column that a role may read, and of the functions for hidden ones."""
    places = {}
    with closing(psycopg2.connect(url)) as connection, connection.cursor() as cursor:
        cursor.execute(_COLUMNS)
        parts = [
            (table, f"{part.function}({', '.join(part.key)})")
            for table, part in PARTLY_VISIBLE.items()
        ]
        for table, column in [*cursor.fetchall(), *parts]:
            try:
                cursor.execute(f'SELECT {column} FROM "{table}"')
            except psycopg2.errors.InsufficientPrivilege:  # a function that refuses this role
                connection.rollback()
                continue
            values = (bytes(value) if type(value) is memoryview else value for (value,) in cursor)
            places[f"{table}.{column}".replace('"', "")] = " ".join(map(str, values))
    return places


def log_files(folder: Path) -> Places:
    """Return the logs of daemons, workers and the HTTP API as they are on disk."""
    files = (file for file in folder.rglob("*") if file.is_file())
    return {file.name: file.read_text(errors="replace") for file in files}


def route_paths(api: Api, names: Names) -> list[str]:
    """Return the addresses of all routes that read, with the objects that each can name."""
    served, _ = application(ClientSession(api.cluster.settings), Limits(), KnownAccess())
    routes: list[Any] = served.routes
    paths = []
    for route in routes:
        if "GET" not in route.methods:
            continue
        for kind, objects in names.items():
            path = route.path.replace("{kind}", plural_of(kind))
            if "{" not in path:
                paths += [path + query for query in _QUERIES]
            elif f"/{plural_of(kind)}/" in path:
                paths += [re.sub(r"{\w+}", quote(name, safe=""), path) for name in objects]
    return list(dict.fromkeys(paths))


def read_routes(api: Api, token: str, paths: Iterable[str]) -> Places:
    """Return the answers to a token."""
    return read_all(partial(_read_route, api, token), paths)


def read_all(read: Callable[[str], str], places: Iterable[str]) -> Places:
    """Read places at the same time, because the search for a call that a user cannot see takes seconds."""
    selected = list(places)
    with ThreadPoolExecutor(_READERS) as pool:
        return dict(zip(selected, pool.map(read, selected), strict=True))


def _read_route(api: Api, token: str, path: str) -> str:
    headers = {"Last-Event-ID": "0"} if "/events/" in path else {}
    with closing(api("GET", path, token, headers=headers, stream=True)) as answer:
        if not answer.headers.get("content-type", "").startswith("text/event-stream"):
            assert "internal error" not in answer.text, path
            return answer.text
        answer.raw.connection.sock.settimeout(_STREAM_SILENCE)
        events: list[bytes] = []
        with suppress(requests.ConnectionError):
            events.extend(answer.iter_content(None))
        return b"".join(events).decode()


class Output(NamedTuple):
    """The exit code of a command, and all that it has printed or written into files."""

    code: int
    text: str


RunCommand = Callable[[str], Output]


@contextmanager
def command_line(environment: Mapping[str, str]) -> Iterator[RunCommand]:
    """Yield a function that runs a user's commands; several threads may call it at once."""
    idle: SimpleQueue[CommandLoop] = SimpleQueue()

    def run(line: str) -> Output:
        loop = idle.get()
        try:
            return _run_command(loop, line)
        finally:
            idle.put(loop)

    with ExitStack() as stack:
        for _ in range(_READERS):
            idle.put(stack.enter_context(command_loop(environment)))
        yield run


def _run_command(loop: CommandLoop, line: str) -> Output:
    """Run a command in read-only mode, unless it is `show`, which hides addresses in that mode."""
    readonly = {} if line.startswith("show ") else {"FLOWCTL_READONLY": "1"}
    with TemporaryDirectory() as folder:
        done = loop.run(shlex.split(line), variables=readonly, cwd=Path(folder))
        files = "".join(map(_file_text, Path(folder).iterdir()))
    assert "internal error" not in done.stderr, (line, done.stderr)
    return Output(done.returncode, done.stdout + done.stderr + files)


def _file_text(file: Path) -> str:
    if not is_zipfile(file):
        return file.read_text(errors="replace")
    with ZipFile(file) as archive:
        return str([archive.read(name) for name in archive.namelist()])


def try_commands(environment: Mapping[str, str], names: Names) -> Places:
    """Return the outputs of all commands, with the objects and flags that each takes."""
    with command_line(environment) as run, ThreadPoolExecutor(_READERS) as pool:
        tries = [
            pool.submit(_try_command, run, " ".join(words), command, names)
            for words, command in _commands((), typer.main.get_command(app))
        ]
    return {line: text for tried in tries for line, text in tried.result().items()}


def _commands(words: tuple[str, ...], command: Any) -> Iterator[tuple[tuple[str, ...], Any]]:
    if not hasattr(command, "commands"):
        yield words, command
    for name, inner in getattr(command, "commands", {}).items():
        if words or name not in _NOT_RUN:
            loaded = load(command.places[name], name) if isinstance(command, LazyGroup) else inner
            yield from _commands((*words, name), loaded)


def _try_command(run: RunCommand, name: str, command: Any, names: Names) -> Places:
    places = {}
    for arguments in _arguments(command, names):
        line = f"{name} {arguments}".strip()
        output = run(f"{line} -o json")
        if output.code == exit_codes.DENIED:  # it would change something
            return places
        if output.code != exit_codes.USAGE:
            places[f"{line} -o json"] = output.text
    longest = max(places, key=lambda line: len(places[line]), default="")
    for flag in ("", *_flags(command)) if longest else ():
        line = f"{longest.removesuffix(' -o json')} {flag}".strip()
        places[line] = run(line).text
    return places


def _flags(command: Any) -> list[str]:
    options = (option for option in command.params if getattr(option, "is_flag", False))
    flags = {max(option.opts, key=len) for option in options if not option.hidden}
    return sorted(flags - _ENDLESS_FLAGS)


def _arguments(command: Any, names: Names) -> list[str]:
    """Return the values to try for the first argument of a command, by the words in its help."""
    first = next((own for own in command.params if own.param_type_name == "argument"), None)
    if first is None:
        return [""]
    words = re.findall("[a-z]+", (first.metavar or first.name).lower())
    values = [] if first.required else [""]
    if words[0] == "kind":
        values += [plural_of(kind) for kind in names]
        values += [f"{kind} {name}" for kind in names for name in names[kind]]
    elif kinds := [word for word in words if word in names]:
        values += [name for kind in kinds for name in names[kind]]
    elif "value" in words:
        values += [MARKS["tag"], MARKS["key"], MARKS["deleted"]]
    else:
        values += [names[kind][0] for kind in ("network", "processor", "socket")]
    return list(dict.fromkeys(values))

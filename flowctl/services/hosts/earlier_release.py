"""Keeps the release that a host runs able to start on the migrated database, so that it can return to it.

The programs of the first release start only if the last file in their folder of migrations has the number of
the schema version. They work with later migrations that do not exclude them, so those files are added there.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib.resources import files

import msgspec
from msgspec import Struct, structs

from flowctl.decoding import convert
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.planning.host_install import answer
from flowctl.services.control import Control
from flowctl.services.hosts.ssh import Shell
from flowctl.state import schema

_ADDED = "-- Added by flowctl host upgrade; this release is older than this migration.\n"
"""The first line of added files; a later upgrade needs it to find the version of the release itself."""

_FIND = """
import json, os, pathlib, sys
state = next(pathlib.Path(sys.argv[1]).glob("lib/python*/site-packages/flowctl/state"), None)
"""
_PROBE = f"""{_FIND}
found = sorted(state.glob("migrations/[0-9][0-9][0-9][0-9]_*.sql")) if state else []
own = [file for file in found if not file.read_bytes().startswith({_ADDED.encode()!r})]
print(json.dumps(dict(
    version=int(own[-1].name[:4]) if own else 0, files=[file.name for file in found],
    is_exact=bool(own) and b"def is_compatible(" not in (state / "schema.py").read_bytes(),
)))
"""
_ADD = f"""{_FIND}
try:
    for name, text in json.load(sys.stdin.buffer).items():
        aside = state / "migrations" / (name + ".new")
        with aside.open("wb") as file:
            file.write(text.encode())
            file.flush()
            os.fsync(file.fileno())
        aside.chmod(0o644)
        aside.replace(aside.with_name(name))
except OSError as error:
    sys.exit("error: cannot add migrations to %s: %s" % (state / "migrations", error.strerror))
"""


class ReleaseSchema(Struct, frozen=True, kw_only=True):
    """The schema that an installed release was written for."""

    version: int
    """0 if the release has no migrations."""
    files: tuple[str, ...]
    """The names of its migrations, including added ones."""
    is_exact: bool
    """Whether it refuses every newer schema."""


def keep_startable(shell: Shell, python: str, folder: str, present: int) -> str:
    """Let the release in `folder` start on schema version `present`; return why it cannot, or "".

    Raises:
        Refused: its folder cannot be written.
    """
    release = answer(shell.run([python, "-c", _PROBE, folder]), ReleaseSchema)
    if not release.version:
        return "its installation is incomplete"
    later = [name for number, name in schema.migrations() if release.version < number <= present]
    for name in later:
        if schema.needs(name) > release.version:
            return f"migration {name.removesuffix('.sql')} of the database excludes it"
    if not release.is_exact or int(release.files[-1][:4]) == present:
        return ""
    if present > schema.required_version():
        return (
            f"the database has schema version {present}, which only a newer flowctl can add to it"
        )
    if missing := _texts([name for name in later if name not in release.files]):
        shell.run_with_secrets([python, "-c", _ADD, folder], msgspec.json.encode(missing))
        shell.report(f"the earlier version can now start on schema version {present}")
    return ""


def clear_worker_versions(control: Control, agent: str) -> None:
    """Mark as unknown which versions of their processors, and which canaries, the workers of an agent run.

    An agent of the first release does not update them, so `--wait` would never see a change. Later agents
    report them again with their next heartbeat.
    """
    for worker in control.store.fleet.workers(agent=agent):
        beat = convert(structs.asdict(worker), WorkerBeat)
        control.store.fleet.beat_worker(structs.replace(beat, generation=-1, requested_restarts=-1))


def _texts(names: list[str]) -> Mapping[str, str]:
    folder = files("flowctl.state") / "migrations"
    return {name: _ADDED + (folder / name).read_text() for name in names}

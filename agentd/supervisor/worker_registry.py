"""Registry on disk of the workers started on this host, for recovery when the agent restarts.

An entry is written before its worker is started, with a token that the worker will carry, and
again if its pid is known only then. So a worker can be found wherever the agent was killed.
"""

import logging
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import msgspec

from agentd.host.processes import Identity
from agentd.machine.daemon_actions import RecordIdle
from agentd.machine.inputs import BuiltEnvironment, IdleRecovered, Key, Version
from flowctl.base import decoding
from flowctl.base.system.files import write_atomically

_log = logging.getLogger(__name__)
_ENDING = ".worker"
_IDLE = ".idle"


class RegistryEntry(msgspec.Struct, frozen=True, kw_only=True):
    """A worker that was, or was about to be, started."""

    name: str
    key: Key
    token: str
    version: Version
    environment: BuiltEnvironment | None = msgspec.field(name="site")
    restarts: int = 0
    identity: Identity | None = None
    """None until the process is known."""


class WorkerRegistry:
    """A folder with one file per worker."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)

    def write(self, entry: RegistryEntry, *, is_durable: bool = True) -> None:
        """Write an entry to disk, replacing one of the same name.

        Raises:
            OSError: it cannot be written.
        """
        write_atomically(self._path(entry.name), msgspec.json.encode(entry), is_durable=is_durable)

    def delete(self, name: str) -> None:
        """Delete the entry of a process that has ended."""
        self._path(name).unlink(missing_ok=True)

    def read(self) -> Iterator[RegistryEntry]:
        """Yield all entries; unreadable ones are renamed and logged."""
        for path in sorted(self._folder.glob(f"*{_ENDING}")):
            try:
                yield decoding.decode(path.read_bytes(), RegistryEntry)
            except (OSError, msgspec.MsgspecError) as error:
                _log.warning("unreadable registry entry %s was renamed: %s", path, error)
                path.replace(path.with_suffix(".damaged"))

    def write_idle(self, command: RecordIdle) -> None:
        """Write or delete the record of an idle deployment.

        Raises:
            OSError: it cannot be written.
        """
        path = self._path(command.worker, _IDLE)
        if command.served:
            entry = IdleRecovered(command.key, command.worker, command.served)
            write_atomically(path, msgspec.json.encode(entry), is_durable=False)
        else:
            path.unlink(missing_ok=True)

    def read_idle(self) -> Iterator[IdleRecovered]:
        """Yield the deployments that were idle; unreadable records are ignored."""
        for path in sorted(self._folder.glob(f"*{_IDLE}")):
            with suppress(OSError, msgspec.MsgspecError):
                yield decoding.decode(path.read_bytes(), IdleRecovered)

    def _path(self, name: str, ending: str = _ENDING) -> Path:
        return self._folder / (quote(name, safe="") + ending)

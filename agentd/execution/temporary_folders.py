"""Deletes the temporary files of killed calls; `agentd/runtime/temporary_files.py` records them.

A worker does that after the end of each executor. It also writes the places that its executors use
into its scratch folder, so that the agent does it after the end of the worker, or of the host.
"""

import hashlib
import logging
import os
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from agentd.execution.launch import clean_environment
from agentd.execution.sandbox import Sandbox
from agentd.runtime import temporary_cleanup
from agentd.runtime.temporary_files import usual_folder
from flowctl.base import decoding
from flowctl.base.system.files import write_atomically

log = logging.getLogger(__name__)

_RECORD = ".temporary-"
_WAIT_SECONDS = 1.0
"""A deletion that takes longer continues in the background."""


class TemporaryPlace(msgspec.Struct, frozen=True):
    """Where executors create their private folders, and with which rights."""

    parent: str
    sandbox: Sandbox | None = None

    def clean_up(self, name: str) -> None:
        """Clean the folder of an ended executor, or all folders with the prefix of a worker."""
        thread = threading.Thread(target=self._clean_up, args=(name,), name="temporary files")
        try:
            thread.start()
        except RuntimeError:  # the host allows no further thread
            self._clean_up(name)
        else:
            thread.join(_WAIT_SECONDS)

    def _clean_up(self, name: str) -> None:
        if self.sandbox is None:
            temporary_cleanup.clean_up(self.parent, name)
            return

        # Tasks can write any path into the record, so this must have only their rights.
        try:
            self.sandbox.run_in_thread(lambda: temporary_cleanup.clean_up(self.parent, name))
        except (OSError, RuntimeError) as error:
            log.warning("cannot delete temporary files in %s: %s", self.parent, error)


def register_place(
    scratch: Path, variables: Mapping[str, str], sandbox: Sandbox | None
) -> TemporaryPlace:
    """Return the place for an executor with these variables, and record it for the agent."""
    of_sandbox = sandbox.variables() if sandbox else {}
    parent = usual_folder(clean_environment(os.environ) | of_sandbox | dict(variables))
    if not (Path(parent).is_absolute() and os.access(parent, os.W_OK, effective_ids=bool(sandbox))):
        parent = usual_folder(of_sandbox)
    place = TemporaryPlace(parent, sandbox)

    digest = hashlib.blake2b(os.fsencode(parent), digest_size=8).hexdigest()
    with suppress(OSError):  # a full disk must not keep executors from starting
        scratch.mkdir(exist_ok=True)
        content = msgspec.json.encode(place)
        record = scratch / f"{_RECORD}{digest}"
        if not record.exists() or record.read_bytes() != content:
            write_atomically(record, content, is_durable=False)
    return place


def clean_up_after_worker(scratch: Path, token: str) -> None:
    """Clean the folders of all executors of a worker; its processes must have ended."""
    for place in _places(scratch.glob(f"{_RECORD}*")):
        place.clean_up(temporary_cleanup.folder_prefix(token))


def delete_expired(agent_folder: Path) -> None:
    """Delete what killed calls may have left long ago, in the places of an agent's workers."""
    for place in _places(agent_folder.glob(f"*.scratch/{_RECORD}*")):
        place.clean_up("")


def _places(records: Iterable[Path]) -> list[TemporaryPlace]:
    places = []
    for record in records:
        with suppress(OSError, msgspec.MsgspecError):
            place = decoding.decode(record.read_bytes(), TemporaryPlace)
            if place not in places:
                places.append(place)
    return places

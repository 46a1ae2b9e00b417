"""Deletes the temporary files of killed calls; `agentd/runtime/temporary_files.py` records them.

A worker does that after the end of each executor. It also writes the places that its executors use
into its scratch folder, so that the agent does it after the end of the worker, or of the host.
"""

import hashlib
import logging
import os
import subprocess
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from agentd.execution.launch import clean_environment
from agentd.execution.os_user import OsUser
from agentd.runtime import temporary_cleanup
from agentd.runtime.temporary_files import usual_folder
from flowctl.base import decoding
from flowctl.base.daemons.hardening import keep_capabilities
from flowctl.base.system.files import write_atomically

log = logging.getLogger(__name__)

_RECORD = ".temporary-"
_WAIT_SECONDS = 1.0
"""A deletion that takes longer continues in the background."""
_MOST_SECONDS = 60.0


class TemporaryPlace(msgspec.Struct, frozen=True):
    """Where executors create their private folders, and as which user."""

    parent: str
    python: str
    """An interpreter that the user can run."""
    user: OsUser | None = None

    def clean_up(self, name: str) -> None:
        """Clean the folder of an ended executor, or all folders with the prefix of a worker."""

        def clean_up_in_thread() -> None:
            keep_capabilities()  # the threads of an agent pass them on, for its workers
            self._clean_up(name)

        thread = threading.Thread(target=clean_up_in_thread, name="temporary files")
        try:
            thread.start()
        except RuntimeError:  # the host allows no further thread
            self._clean_up(name)
        else:
            thread.join(_WAIT_SECONDS)

    def _clean_up(self, name: str) -> None:
        if self.user is None:
            temporary_cleanup.clean_up(self.parent, name)
            return

        # Tasks can write any path into the record, so this must have only their rights.
        try:
            subprocess.run(
                [self.python, "-I", "-S", temporary_cleanup.__file__, self.parent, name],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd="/",
                env={},
                user=self.user.uid,
                group=self.user.gid,
                extra_groups=self.user.groups,
                start_new_session=True,
                timeout=_MOST_SECONDS,
                check=True,
            )
        except (OSError, subprocess.SubprocessError) as error:
            log.warning("cannot delete temporary files in %s: %s", self.parent, error)


def register_place(
    scratch: Path, variables: Mapping[str, str], python: str, user: OsUser | None
) -> TemporaryPlace:
    """Return the place for an executor with these variables, and record it for the agent."""
    parent = usual_folder(clean_environment(os.environ) | dict(variables))
    if not (Path(parent).is_absolute() and os.access(parent, os.W_OK)):
        parent = usual_folder({})
    place = TemporaryPlace(parent, python, user)

    # A later interpreter replaces the record, since the former one may be deleted.
    digest = hashlib.blake2b(repr((parent, user)).encode(), digest_size=8).hexdigest()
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

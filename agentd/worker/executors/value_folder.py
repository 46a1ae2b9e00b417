"""The folder through which a worker and its executors pass large values as files.

Executors write `ID.out` and read `ID.in` in `shared`. They may be less trusted than the worker,
which therefore only renames files into and out of that folder, and works on them in `private`.
"""

import json
import logging
import os
import shutil
import stat
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.call.streams import Stream
from agentd.worker.commit.value_checksums import file_checksum
from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.errors import Malformed, NotFound, TooLarge
from flowctl.model.calls.field_paths import Scalar, StoredField
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import JSON, MAX_RESULT, MAX_SENT
from flowctl.portable.formats.references import MARK, id_prefix, ids_in, new_value_id, references_in
from flowctl.portable.formats.value_files import FETCHED, WRITTEN, ValueReader
from flowctl.portable.formats.value_formats import FORMATS
from flowctl.services.control import Control
from flowctl.services.values import stored_fields, transfers
from flowctl.services.values.stores import current_store

log = logging.getLogger(__name__)


class ValueFolder:
    """Its methods block, and raise the errors of `transfers`.

    With `may_link`, executors get no copies. With `takes_files`, they have another user, who must
    not keep the right to change a stored file. With `is_confined`, they may open less than the
    worker.
    """

    def __init__(
        self,
        control: Control,
        network: str,
        shared: Path,
        *,
        may_link: bool,
        takes_files: bool = False,
        is_confined: bool = False,
    ) -> None:
        self._is_confined = is_confined
        self._takes_files = takes_files
        self._control = control
        self._network = network
        self._may_link = may_link
        self._shared = shared
        self._private = shared.with_name("private")

    def fetch(self, value_id: str) -> None:
        """Put a stored value where executors find it."""
        path = self._private / f"{new_value_id()}{FETCHED}"
        try:
            transfers.get(self._control, value_id, path, may_link=self._may_link)
            if not path.stat().st_mode & stat.S_IROTH:
                path.chmod(0o444)
            path.replace(self._shared / f"{value_id}{FETCHED}")
        finally:
            path.unlink(missing_ok=True)
        self._control.store.values.share([value_id], self._network)

    def checked_input(self, call: ActiveCall) -> Sequence[bytes]:
        """Return the JSON of each part of a fetched input, if its socket has schemas for it.

        Raises:
            TooLarge, Malformed: it cannot be checked.
        """
        if not call.route.socket.spec.schemas:
            return ()

        held: dict[str, Path] = {}
        reader = ValueReader(lambda value_id: str(self._hold(value_id, held)))
        bodies = [part.body if part.content_type == JSON else b"" for part in call.input_parts()]
        references = (reference for body in bodies for reference in references_in(body))
        sizes = (reference["size"] for reference in references if reference["type"] not in FORMATS)
        if sum(sizes) > MAX_RESULT:
            raise TooLarge(f"a schema checks at most {MAX_RESULT >> 20} MiB of JSON")

        try:
            return [
                json.dumps(reader.load_json(body)).encode() if MARK in body else body
                for body in bodies
            ]
        except (ValueError, LookupError, OSError, RecursionError) as error:
            raise Malformed(f"the input cannot be read: {error}") from error
        finally:
            delete(held.values())

    def _hold(self, value_id: str, held: dict[str, Path]) -> Path:
        """Return a path of a fetched value that no executor can turn into a link.

        Raises:
            OSError: an executor has removed or replaced it.
        """
        fetched = self._shared / f"{value_id}{FETCHED}"
        if not self._is_confined:
            return fetched

        if value_id not in held:
            held[value_id] = self._private / new_value_id()
            os.link(fetched, held[value_id], follow_symlinks=False)
        if not held[value_id].is_file(follow_symlinks=False):
            raise OSError(f"a task has replaced the value {value_id}")
        return held[value_id]

    def read_fields(self, fields: Iterable[StoredField]) -> dict[StoredField, Scalar | None]:
        """Return the values of fields inside stored values."""
        return stored_fields.read(self._control, fields)

    def store(self, ids: Iterable[str]) -> None:
        """Store the files that an executor wrote for these values; others were only passed on."""
        for value_id in ids:
            if path := self._take(f"{value_id}{WRITTEN}"):
                _warn_of_links(path)
                url = current_store(self._control)
                transfers.put(self._control, url, self._network, path, may_link=self._may_link)
                path.unlink()

    def store_yielded(self, ids: Iterable[str], stream: Stream) -> None:
        """Store large values of a stream, and note their checksums."""
        for value_id in ids:
            if path := self._take(f"{value_id}{WRITTEN}"):
                stream.contents[value_id] = file_checksum(path)
            self.store([value_id])

    def store_outcome(self, outcome: CallEnd) -> None:
        """Store the values of an outcome."""
        self.store(ids_of(outcome))

    def prepare(self, call: ActiveCall) -> None:
        """Fetch the values of a call in this thread, for a local run."""
        try:
            for value_id in ids_in(call.input.body):
                self.fetch(value_id)
            call.fetched = self.checked_input(call)
        except (NotFound, Malformed, TooLarge) as error:
            call.fetched = Failure(type="value", message=error.message)

    def add_fields(self, call: ActiveCall) -> None:
        """Read the `unread` fields of a call in this thread, for a local run."""
        try:
            call.add_fields(self.read_fields(call.unread))
        except (NotFound, Malformed) as error:
            call.add_fields(Failure(type="value", message=error.message))

    def finish(self, call: ActiveCall, outcome: CallEnd) -> None:
        """Store the values of an outcome in this thread, and delete the files of its call."""
        if call.stream:
            self.store_yielded(call.stream.unstored, call.stream)
            call.stream.unstored.clear()
        self.store_outcome(outcome)
        if outcome.failure or call.fetched is not None:
            delete(self.withdraw(ids_in(call.input.body), [call.message.id]))

    def _take(self, name: str) -> Path | None:
        """Return an executor's file in the private folder; an earlier attempt may have left it."""
        path = self._private / name
        with suppress(FileNotFoundError):
            (self._shared / name).rename(path)
            status = path.lstat()
            if not stat.S_ISREG(status.st_mode) or status.st_nlink != 1:
                _remove(path)  # a link would let code store the files of the worker's user
            elif self._takes_files:
                os.chown(path, os.geteuid(), os.getegid())
                path.chmod(0o444)
        return path if path.exists() else None

    def withdraw(self, ids: Iterable[str] = (), calls: Iterable[str] = ()) -> list[Path]:
        """Take fetched values, and all that calls left, from executors; return paths to `delete`.

        This is fast, whereas deleting a large file is not.
        """
        names = [f"{value_id}{FETCHED}" for value_id in ids]
        with suppress(OSError):
            if prefixes := tuple(map(id_prefix, calls)):
                listed = os.listdir(self._shared)  # noqa: PTH208 - only names are needed
                names += [n for n in listed if n.startswith(prefixes) and not n.endswith(FETCHED)]
        paths = []
        for name in names:
            with suppress(OSError):
                paths.append((self._shared / name).rename(self._private / new_value_id()))
        return paths


def _warn_of_links(path: Path) -> None:
    """Warn if a value that is small enough to be a mail contains the link of an approval."""
    if path.stat().st_size <= MAX_SENT and hide_links_in_body(body := path.read_bytes()) != body:
        log.warning(
            "the large value %s contains the link of an approval, "
            "which accounts with the role viewer can read in the store; "
            "pass the link beside the large part",
            path.stem,
        )


def delete(paths: Iterable[Path]) -> None:
    """Delete files and folders."""
    for path in paths:
        _remove(path)


def _remove(path: Path) -> None:
    try:
        path.unlink(missing_ok=True)
    except OSError:
        shutil.rmtree(path, ignore_errors=True)


def ids_of(outcome: CallEnd) -> list[str]:
    """Return the stored values that an outcome records or sends.

    Calls and a retry may also follow a failure.
    """
    results = () if outcome.failure else (outcome.result, *(outcome.outputs or ()))
    bodies = [result.body for result in results]
    bodies += [send.arguments.encode() for send in (*outcome.sends, outcome.retry) if send]
    return list(dict.fromkeys(value_id for body in bodies for value_id in ids_in(body)))

"""Where the drafts of networks are kept between sessions.

Each has one file, which only its user can read.
"""

import hashlib
import re
from collections.abc import Mapping
from pathlib import Path

import msgspec

from flowctl.base import decoding
from flowctl.base.config.settings import Settings
from flowctl.base.system.files import write_atomically
from flowctl.errors import Conflict, Misconfigured
from flowctl.recipe.editing.draft import Draft

_ENDING = ".json"
_LOGIN = re.compile(r"(?<=://)[^/\s@]*@")


def folder_of(settings: Settings) -> Path:
    """Return the folder with the drafts of a user for one cluster."""
    cluster = f"{settings.context} {_LOGIN.sub('', settings.state)}"
    return settings.paths.data / "drafts" / hashlib.sha256(cluster.encode()).hexdigest()[:16]


class DraftStore:
    """The drafts of a user for one cluster; without a folder they are lost at the end."""

    def __init__(self, folder: Path | None = None) -> None:
        self._folder = folder
        self._drafts: dict[str, Draft] = {}
        self._contents: dict[str, bytes] = {}
        """The content of each file when it was last read or written here."""
        if folder:
            for file in folder.glob(f"*{_ENDING}"):
                self._read(file.stem)

    def all(self) -> Mapping[str, Draft]:
        """Return the drafts by network."""
        return dict(self._drafts)

    def of(self, network: str) -> Draft | None:
        """Return the draft of a network."""
        return self._drafts.get(network)

    def keep(self, draft: Draft) -> None:
        """Keep a draft in place of the previous one of its network.

        Raises:
            Conflict: another cockpit changed the previous one, which is now the one of this store.
            Misconfigured: the file cannot be written; the draft is kept until the end only.
        """
        if self._folder is not None:
            self._refuse_other(draft.network)
        self._drafts[draft.network] = draft
        if self._folder is not None:
            self._write(draft)

    def discard(self, network: str) -> None:
        """Delete the draft of a network.

        If another cockpit has changed it, that version is kept and becomes the draft of this store.
        """
        self._drafts.pop(network, None)
        known = self._contents.pop(network, b"")
        if self._folder is None:
            return
        if _content(self._file(network)) != known:
            self._read(network)
        elif known:
            self._file(network).unlink(missing_ok=True)

    def _file(self, network: str) -> Path:
        assert self._folder is not None
        return self._folder / f"{network}{_ENDING}"

    def _refuse_other(self, network: str) -> None:
        """Raise `Conflict` if the file of a draft is not as it was left here."""
        if _content(self._file(network)) != self._contents.get(network, b""):
            self._drafts.pop(network, None)
            self._read(network)
            done = "changed" if network in self._drafts else "applied or discarded"
            raise Conflict(
                f"another cockpit {done} the draft of network {network} in the meantime",
                remedy="check the graph, then repeat your last edit",
            )

    def _read(self, network: str) -> None:
        """Read the file of a draft.

        One of another version of flowctl may be unreadable, and is ignored.
        """
        content = _content(self._file(network))
        self._contents[network] = content
        try:
            self._drafts[network] = decoding.decode(content, Draft)
        except msgspec.MsgspecError:
            return

    def _write(self, draft: Draft) -> None:
        """Replace the file of a draft in one step, so that a lost connection leaves a whole one."""
        file = self._file(draft.network)
        content = msgspec.json.encode(draft)
        try:
            file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_atomically(file, content, is_durable=False)
        except OSError as error:
            raise Misconfigured(
                f"cannot save the draft in {file}: {error.strerror}",
                remedy="it is lost when the cockpit ends",
            ) from error
        self._contents[draft.network] = content


def _content(file: Path) -> bytes:
    """Return the content of a file; empty if there is none."""
    try:
        return file.read_bytes()
    except OSError:
        return b""

"""Checksums of the large values of streams, by which an attempt is compared with an earlier one."""

import hashlib
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from flowctl.portable.formats.references import id_prefix, without_ids
from flowctl.services.control import Control
from flowctl.services.values import transfers

_PIECE = 1 << 20
_LONGEST_REFERENCE = 64
"""Bytes of the key of a reference with its ID, which may lie across two pieces."""


def file_checksum(path: Path) -> str:
    """Return the checksum of a value that an executor has written."""
    with path.open("rb") as file:
        return _checksum(iter(partial(file.read, _PIECE), b""))


def stored_checksum(control: Control, value_id: str, owner: str) -> str:
    """Return the checksum of a stored value that the call `owner` has yielded."""
    if not value_id.startswith(id_prefix(owner)):  # it was only passed on
        return value_id
    return _checksum(transfers.chunks(control, transfers.find(control, value_id)))


def _checksum(pieces: Iterable[bytes]) -> str:
    """Return a value's checksum without the IDs of the values in it, which each attempt draws."""
    total = hashlib.blake2b(digest_size=16)
    rest = b""
    for piece in pieces:
        text = without_ids(rest + piece)
        total.update(text[:-_LONGEST_REFERENCE])
        rest = text[-_LONGEST_REFERENCE:]
    total.update(rest)
    return total.hexdigest()

"""The file with the private keys that decrypt secrets.

It has one key in each line, and is readable by its owner only.

Hosts that run agents have a copy. A new key is added to the file, and the older ones stay in it for
values that were encrypted with them.
"""

import os
from contextlib import suppress
from pathlib import Path

from flowctl.base.system import file_locks
from flowctl.errors import Malformed, Misconfigured, NotText, Refused
from flowctl.model.addresses import address_of
from flowctl.model.networks.secret import Secret
lazy from flowctl.base.config.encryption import PREFIX, decrypt, id_of, public_key_of
lazy from flowctl.base.text import texts

REMEDY = "copy the file from a host that has it: see docs/guides/secrets.md"


class PrivateKeys:
    """The keys in a file, which is read again when an unknown one is needed.

    They stay known without the file: systemd removes it while it restarts the agent.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._read_text = ""
        with suppress(Misconfigured):  # reported if a key is needed
            self._read_text = _read_text(path)

    def decrypt(self, secret: Secret) -> str:
        """Return the value of a secret.

        Raises:
            Refused: its key is not in the file, or it was not encrypted for this secret.
            Misconfigured: the file cannot be used.
        """
        name = address_of(secret.network, secret.own_name)
        private = None
        with suppress(Misconfigured):  # the file may have been repaired since
            private = _keys_by_id(self._read_text, self._path).get(secret.key_id)
        if private is None:
            self._read_text = _read_text(self._path)
            private = _keys_by_id(self._read_text, self._path).get(secret.key_id)
        if private is None:
            raise Refused(
                f"secret {name} cannot be decrypted on this host: "
                f"{self._path} does not contain key {secret.key_id}",
                remedy=REMEDY,
            )
        try:
            return decrypt(secret.encrypted, private, name)
        except Malformed as error:
            raise Refused(
                f"secret {name} cannot be decrypted: {error.message}",
                remedy=f"set it again: flowctl secret set {name}",
            ) from error


def read(path: Path) -> dict[str, str]:
    """Return the private keys in a file by the ID of their public key; none if it does not exist.

    Raises:
        Misconfigured: it cannot be read, or contains something else.
    """
    return _keys_by_id(_read_text(path), path)


def add(path: Path, private: str) -> None:
    """Add a private key to a file, which is created if necessary.

    Raises:
        Misconfigured: it cannot be written, or contains something else; it is unchanged.
    """
    read(path)

    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        # Appended, so that two users who add a key at the same time keep both.
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        with os.fdopen(descriptor, "r+b", buffering=0) as file:
            file_locks.lock(descriptor)
            present = file.read()
            if b"\0" in present:
                raise Misconfigured(
                    f"cannot add a key to {path}: it is in UTF-16 or UTF-32",
                    remedy="save it as UTF-8",
                )

            # A key that was pasted from a password manager has no line break.
            separator = "\n" if present and not present.endswith(b"\n") else ""
            _append_whole(descriptor, f"{separator}{private}\n".encode(), len(present))
    except OSError as error:
        raise Misconfigured(f"cannot write {path}: {error.strerror}") from error


def _append_whole(descriptor: int, content: bytes, size: int) -> None:
    """Append to a file of this size; a part of a key would make all its keys unreadable."""
    try:
        while content:
            content = content[os.write(descriptor, content) :]
        os.fsync(descriptor)
    except OSError:
        os.ftruncate(descriptor, size)
        raise


def _read_text(path: Path) -> str:
    try:
        return texts.read(path)
    except FileNotFoundError:
        return ""
    except (OSError, NotText) as error:
        raise Misconfigured(f"cannot read {path}: {error}", remedy=REMEDY) from error


def _keys_by_id(text: str, path: Path) -> dict[str, str]:
    # Earlier releases appended a key to a last line that had no line break.
    keys = text.replace(PREFIX, f" {PREFIX}").split()
    try:
        return {id_of(public_key_of(key)): key for key in keys}
    except Malformed as error:
        raise Misconfigured(f"{path} does not contain keys for secrets", remedy=REMEDY) from error

"""The credentials in an automatic backup, which only the operator's recovery key decrypts.

Hosts have just the public part of that key. So whoever reads a backup, or the files of the host
that makes it, gets no key of the servers' authority.
"""

from pathlib import Path

import msgspec
from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.config import encryption
from flowctl.base.config.settings import Settings
from flowctl.errors import Refused
from flowctl.features.backup.services.logins import Login
lazy from flowctl.services import secret_keys

_PLACE = "backup"
"""Distinguishes these values from secrets, whose places have a slash."""


class Credentials(Struct, frozen=True, kw_only=True):
    """All that a recovery needs besides the data."""

    state_password: str
    broker_password: str
    """Those of the owner."""
    logins: tuple[Login, ...]
    secret_keys: tuple[str, ...]
    servers: str
    """What the installer knows about the servers; it has encrypted that with the same key."""
    bucket_credentials: str = ""
    lacks_logins: bool = False
    """Whether the servers did not return the `logins`."""

    def __repr__(self) -> str:
        return "Credentials(...)"


def key_file(settings: Settings) -> Path:
    """Return the file with the recovery keys of this user, for all clusters."""
    return settings.paths.data / "recovery.keys"


def create_key(file: Path) -> str:
    """Add a new key to a file, and return its public part.

    Raises:
        Misconfigured: the file cannot be written.
    """
    private = encryption.new_private_key()
    secret_keys.add(file, private)
    return encryption.public_key_of(private)


def find_public_key(file: Path, key_id: str) -> str:
    """Return the public part of a key in a file; empty if the file lacks it."""
    private = secret_keys.read(file).get(key_id)
    return encryption.public_key_of(private) if private else ""


def encrypt(value: object, public_key: str) -> str:
    """Return a value as text that only the recovery key decrypts; it begins with the key's ID."""
    encrypted = encryption.encrypt(msgspec.json.encode(value).decode(), public_key, _PLACE)
    return f"{encryption.id_of(public_key)}:{encrypted}"


def find_private_key(text: str, file: Path) -> str:
    """Return the key in a file that decrypts a text of `encrypt`.

    Raises:
        Refused: the file lacks it.
        Misconfigured: the file contains something else.
    """
    key_id = text.partition(":")[0]
    if private := secret_keys.read(file).get(key_id):
        return private
    problem = "does not contain it" if file.exists() else "does not exist"
    raise Refused(
        f"the backup needs the recovery key {key_id}, and {file} {problem}",
        remedy="name your copy with --recovery-key FILE; if it is lost, "
        "--recovery-key none recovers with new passwords",
    )


def decrypt[T](text: str, private_key: str, kind: type[T]) -> T:
    """Return the value in a text of `encrypt`.

    Raises:
        Malformed: the text is damaged.
    """
    return decoding.decode(encryption.decrypt(text.partition(":")[2], private_key, _PLACE), kind)

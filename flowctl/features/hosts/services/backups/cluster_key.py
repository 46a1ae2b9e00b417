"""The public part of a cluster's recovery key, which is all that making backups needs.

It is stored on each host of the servers, so every administrator has it. The database has only its
ID: whoever can write there must not be able to choose the key that opens the servers' authority.
"""

from collections.abc import Iterable

from flowctl.base.config import encryption
from flowctl.features.hosts.rules.servers.changes import FOLDER
from flowctl.features.hosts.services.ssh import Shell

FILE = f"{FOLDER}/recovery.pub"
_READ = '[ ! -e "$1" ] || cat -- "$1"'
_WRITE = 'printf "%s\\n" "$2" > "$1.new" && sync "$1.new" && mv -- "$1.new" "$1"'


def find(shell: Shell, key_id: str, others: Iterable[str]) -> str:
    """Return the key with an ID, from the servers' host or the `others`; empty if all lack it."""
    # Start-up files of the shell may print other words.
    words = shell.run(["sh", "-c", _READ, "sh", FILE]).split()
    return next((key for key in (*words, *others) if encryption.id_of(key) == key_id), "")


def store(shell: Shell, public_key: str) -> None:
    """Store the key on the servers' host; `shell` is root there."""
    shell.run(["sh", "-c", _WRITE, "sh", FILE, public_key])

"""One automatic backup: it is written, read again, recorded, and replaces the expired ones."""

import shutil
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from msgspec import DecodeError, Struct

from flowctl.base.config import passwords
from flowctl.base.system.files import open_atomically
from flowctl.base.text.formatting import size
from flowctl.errors import FlowError, Unavailable
from flowctl.features.backup.services.backup_buckets import BackupBucket
from flowctl.features.backup.services.logins import Login
from flowctl.services.control import Control
lazy from flowctl.features.backup.rules import file_names
lazy from flowctl.features.backup.services import backups, credentials, logins, task_files
lazy from flowctl.services import secret_keys

_RESERVE = 2**30
"""Bytes that a backup leaves free: on a full disk, tasks fail and servers stop."""


class BackupJob(Struct, frozen=True, kw_only=True):
    """The settings of the automatic backups, on the host that makes them."""

    bucket: str = ""
    bucket_credentials: str = ""
    """`KEY_ID:SECRET`; empty for those of the host."""
    public_key: str = ""
    """That of the recovery key; without one, backups contain no credentials."""
    servers: str = ""
    """See `Credentials.servers`."""
    servers_digest: str = ""
    """Shows whether `servers` is outdated."""

    def __repr__(self) -> str:
        return "BackupJob(...)"


def make(control: Control, job: BackupJob, folder: Path) -> Path:
    """Make a backup in a folder, record the outcome in the database, and return the file.

    With a bucket, the folder keeps only the newest backup. One without the passwords of accounts
    is kept, but does not count as good.

    Raises:
        FlowError: there is no new good backup, or expired ones cannot be deleted.
    """
    try:
        try:
            return _make(control, job, folder)
        except OSError as error:
            raise Unavailable(f"cannot use {folder}: {error.strerror}") from error
    except FlowError as error:
        with suppress(FlowError):  # the database may be the cause
            control.store.backups.note_failure(error.message)
        raise


def _make(control: Control, job: BackupJob, folder: Path) -> Path:
    now = control.clock.now()
    _make_room(folder, now)

    readable, cause = _read_logins(control) if job.public_key else ((), "")
    file = folder / file_names.name_at(now, lacks_logins=bool(cause))
    encrypted = _encrypt(control, job, readable, lacks_logins=bool(cause)) if job.public_key else ""
    missing_files = _write_checked(control, file, encrypted)

    bucket = BackupBucket(job.bucket, job.bucket_credentials) if job.bucket else None
    if bucket:
        bucket.upload(file)

    if not cause:
        control.store.backups.note_success(now, bucket.url_of(file.name) if bucket else str(file))
    if bucket:
        _delete_earlier(bucket, file, now)

    if cause:
        raise Unavailable(f"it saved all data, but not the passwords of accounts: {cause}")
    task_files.refuse_incomplete(missing_files)
    return file


def _delete_earlier(bucket: BackupBucket, file: Path, now: datetime) -> None:
    for earlier in _backups_in(file.parent)[1:]:
        earlier.unlink()
    for name in file_names.expired(bucket.names(), now):
        bucket.delete(name)


def _make_room(folder: Path, now: datetime) -> None:
    """Delete what has expired or was interrupted, and check that another backup fits."""
    for leftover in folder.glob("*.partial"):
        leftover.unlink()
    for name in file_names.expired([file.name for file in folder.iterdir()], now):
        (folder / name).unlink()
    needed = _RESERVE + sum(file.stat().st_size for file in _backups_in(folder)[:1])
    if (free := shutil.disk_usage(folder).free) < needed:
        raise Unavailable(
            f"{folder} has {size(free)} free, and a backup needs {size(needed)}",
            remedy="free disk space, or delete older backups",
        )


def _backups_in(folder: Path) -> list[Path]:
    names = file_names.newest_first(file.name for file in folder.iterdir())
    return [folder / name for name in names]


def _write_checked(control: Control, file: Path, encrypted: str) -> list[str]:
    """Write a backup that gets its name after it was read to its end; return its missing files."""
    with open_atomically(file) as stream:
        made = backups.write_packed(control, stream, backups.ignore_progress, credentials=encrypted)
        stream.flush()
        (unchecked,) = file.parent.glob(f"{file.name}.*.partial")
        with unchecked.open("rb") as written:
            backups.contents(written, str(file))
    return made.missing_files


def _read_logins(control: Control) -> tuple[tuple[Login, ...], str]:
    """Return the logins, or why they cannot be read; the data needs no management API."""
    try:
        return tuple(logins.read(control)), ""
    except FlowError as error:
        return (), error.message
    except DecodeError:
        return (), "the management API of RabbitMQ returned no JSON"


def _encrypt(
    control: Control, job: BackupJob, readable: tuple[Login, ...], *, lacks_logins: bool
) -> str:
    settings = control.settings
    present = credentials.Credentials(
        state_password=passwords.password_of(settings.state),
        broker_password=passwords.password_of(settings.broker),
        logins=readable,
        lacks_logins=lacks_logins,
        secret_keys=tuple(secret_keys.read(settings.secret_keys).values()),
        servers=job.servers,
        bucket_credentials=job.bucket_credentials,
    )
    return credentials.encrypt(present, job.public_key)

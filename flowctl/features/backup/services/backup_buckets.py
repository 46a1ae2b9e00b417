"""Automatic backups in an S3-compatible bucket."""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from flowctl.errors import Misconfigured, Unavailable
from flowctl.model.cluster.stored_values import StoredValue
lazy from flowctl.services.values import bucket_clients, buckets


class BackupBucket:
    """The objects below a prefix; each method raises `Unavailable` if its requests fail."""

    def __init__(self, url: str, credentials: str = "") -> None:
        """`credentials` is `KEY_ID:SECRET`; by default, those of this machine are used.

        Raises:
            InvalidInput: the URL is invalid.
            Misconfigured: there are no credentials.
        """
        self._url = url
        self._folder_url = url.partition("?")[0].rstrip("/")
        bucket = buckets.new_bucket(url, credentials)
        if bucket is None:
            raise Misconfigured(
                f"there are no credentials for {self._folder_url}",
                remedy=f"set {' and '.join(bucket_clients.VARIABLES)}, and repeat the command",
            )
        bucket.send_checksums()
        self._bucket = bucket

    def url_of(self, name: str) -> str:
        """Return the URL of an object, without options."""
        return f"{self._folder_url}/{name}"

    def names(self) -> list[str]:
        """Return the names of all objects."""
        with self._errors():
            return self._bucket.names()

    def upload(self, file: Path) -> None:
        """Store a file under its name, and check that the bucket returns it unchanged."""
        stored = hashlib.sha256()
        with self._errors():
            self._bucket.put(file.name, file, may_link=False)
            for chunk in self._bucket.chunks(file.name):
                stored.update(chunk)
        with file.open("rb") as stream:
            written = hashlib.file_digest(stream, "sha256")
        if stored.digest() != written.digest():
            self.delete(file.name)
            raise Unavailable(f"{self._folder_url} does not return what was written")

    def download(self, name: str, file: Path) -> None:
        """Write an object to a file."""
        with self._errors():
            self._bucket.get(name, file, may_link=False)

    def delete(self, name: str) -> None:
        """Delete an object."""
        with self._errors():
            self._bucket.delete(StoredValue(id=name, store=self._url, size=0))

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise Unavailable(
                f"cannot use {self._folder_url}: {error.strerror}",
                remedy="check the bucket; backups also need s3:ListBucket",
            ) from error

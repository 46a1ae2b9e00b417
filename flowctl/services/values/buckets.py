"""S3-compatible buckets as stores of values; the only module that uses boto3."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from flowctl.errors import InvalidInput, Misconfigured, Refused
from flowctl.model.cluster.stored_values import CHUNK, StoredValue
from flowctl.services.access.secret_keys import PrivateKeys
from flowctl.services.control import Control

VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_OPTIONS = ("endpoint", "region")
_FULL = ("StorageFull", "QuotaExceeded", "InsufficientStorage", "quota exceeded")
_keys_in = lru_cache(PrivateKeys)


class Bucket:
    """One object for each value; large ones are transferred in parts."""

    def __init__(self, url: str, credentials: str) -> None:
        """Prepare a client for `KEY_ID:SECRET`; it never looks for other credentials."""
        try:
            import boto3
            from boto3.s3.transfer import TransferConfig
            from botocore.config import Config
        except ImportError as error:
            raise Misconfigured(
                f"the value store {url} needs boto3 on this host",
                remedy="pip install 'flowctl-cluster[s3]', where flowctl is installed",
            ) from error
        self._name, self._prefix, options = parse(url)
        key_id, _, secret = credentials.partition(":")
        self._client = boto3.Session(key_id, secret).client(
            "s3",
            endpoint_url=options.get("endpoint"),
            region_name=options.get("region", "us-east-1"),
            config=Config(
                connect_timeout=5,
                retries={"mode": "standard"},
                defaults_mode="legacy",
                max_pool_connections=32,
                # Many compatible servers refuse the newer checksums.
                request_checksum_calculation="when_required",
                response_checksum_validation="when_required",
            ),
        )
        self._transfer = TransferConfig(
            max_concurrency=6, max_io_queue=16, preferred_transfer_client="classic"
        )

    def put(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Upload a file."""
        with _as_os_error():
            key = self._prefix + value_id
            self._client.upload_file(str(path), self._name, key, Config=self._transfer)

    def get(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Download a value."""
        with _as_os_error():
            key = self._prefix + value_id
            self._client.download_file(self._name, key, str(path), Config=self._transfer)

    def chunks(self, value_id: str) -> Iterator[bytes]:
        """Yield the content of a value."""
        with _as_os_error():
            found = self._client.get_object(Bucket=self._name, Key=self._prefix + value_id)
            with closing(found["Body"]) as body:
                yield from body.iter_chunks(CHUNK)

    def delete(self, value: StoredValue) -> None:
        """Delete an object, and the parts that an interrupted upload left."""
        place = {"Bucket": self._name, "Key": self._prefix + value.id}
        with _as_os_error():
            self._client.delete_object(**place)
        if value.size >= self._transfer.multipart_threshold:
            with suppress(OSError), _as_os_error():  # a policy may not allow it
                found = self._client.list_multipart_uploads(Bucket=self._name, Prefix=place["Key"])
                for upload in found.get("Uploads", ()):
                    self._client.abort_multipart_upload(**place, UploadId=upload["UploadId"])


@contextmanager
def _as_os_error() -> Iterator[None]:
    from boto3.exceptions import Boto3Error
    from botocore.exceptions import BotoCoreError, ClientError

    try:
        yield
    except (Boto3Error, BotoCoreError, ClientError) as error:
        code = error.response["Error"].get("Code") if isinstance(error, ClientError) else ""
        if code in ("404", "NoSuchKey"):
            raise FileNotFoundError(errno.ENOENT, "it has no such object") from error
        is_full = any(word in str(error) for word in _FULL)
        reason = str(error).rpartition("An error occurred ")[2]
        raise OSError(errno.ENOSPC if is_full else errno.EIO, reason) from error


def parse(url: str) -> tuple[str, str, dict[str, str]]:
    """Return the bucket, the prefix of keys and the options.

    >>> parse("s3://data/flows?region=eu-west-1")
    ('data', 'flows/', {'region': 'eu-west-1'})

    Raises:
        InvalidInput: the URL is invalid.
    """
    remedy = "write s3://BUCKET/PREFIX?endpoint=https://HOST&region=REGION; only BUCKET is required"
    try:
        parts = urlsplit(url)
    except ValueError as error:
        raise InvalidInput(f"invalid URL of a store: {error}", remedy=remedy) from error
    options, prefix = dict(parse_qsl(parts.query)), parts.path.strip("/")
    if "@" in url:
        raise InvalidInput(
            "the URL of a store must not contain credentials",
            remedy=f"set {' and '.join(VARIABLES)}",
        )
    if unknown := options.keys() - _OPTIONS:
        raise InvalidInput(f'unknown option "{min(unknown)}" of the store', remedy=remedy)
    if not parts.netloc or not options.get("endpoint", "http://").startswith(
        ("http://", "https://")
    ):
        raise InvalidInput(f'invalid store "{url}"', remedy=remedy)
    return parts.netloc, prefix and f"{prefix}/", options


def credentials_here() -> str:
    """Return the credentials in the environment of this process; empty if it has none."""
    found = [os.environ.get(name, "").strip() for name in VARIABLES]
    return ":".join(found) if all(found) else ""


def open_bucket(control: Control, url: str) -> Bucket:
    """Return a configured bucket; a host without the key for secrets needs its own credentials.

    Raises:
        Misconfigured: this host has neither.
    """
    stored = {item.url: item.credentials for item in control.store.values.settings()}.get(url)
    try:
        credentials = _keys_in(control.settings.secret_keys).decrypt(stored) if stored else ""
    except Refused:
        credentials = ""
    if not (credentials := credentials or credentials_here()):
        raise Misconfigured(
            f"this host has no credentials for the value store {url}",
            remedy=f"copy the keys for secrets to {control.settings.secret_keys}, or set {' and '.join(VARIABLES)}",
        )
    return _bucket(url, credentials, os.getpid())


@lru_cache(maxsize=8)
def _bucket(url: str, credentials: str, _pid: int) -> Bucket:
    """Return the client of this process: a forked one must not use the connections of its parent."""
    return Bucket(url, credentials)

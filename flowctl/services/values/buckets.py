"""S3-compatible buckets as stores of values; only this module and `bucket_clients` use boto3."""

import errno
import hashlib
import os
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import lru_cache, partial
from math import inf
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlencode, urlsplit

lazy from boto3.exceptions import Boto3Error
lazy from boto3.s3.transfer import TransferConfig
lazy from botocore.exceptions import BotoCoreError, ClientError

from flowctl.errors import InvalidInput, Misconfigured, Refused
from flowctl.model.cluster.stored_values import CHUNK, StoredValue
from flowctl.portable.formats.references import new_value_id
from flowctl.services.control import Control
from flowctl.services.secret_keys import PrivateKeys
lazy from flowctl.services.values import bucket_clients

_OPTIONS = ("endpoint", "region")
_FULL = ("StorageFull", "QuotaExceeded", "InsufficientStorage", "quota exceeded")
_MISSING = ("404", "NoSuchKey")
_DENIED = ("403", "AccessDenied")
_INVALID_CREDENTIALS = (
    "400",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "InvalidTokenId",
    "SignatureDoesNotMatch",
)
"""The answer to HEAD has only a number."""
_RIGHTS = "s3:GetObject, s3:PutObject and s3:DeleteObject"
_PROBE = ".flowctl-probe"
"""An empty object that shows whether objects can be read."""
_SEARCH_PAUSE = 30.0
"""Seconds between searches for credentials on a host without any.

The search for a role takes seconds.
"""
_keys_in = lru_cache(PrivateKeys)


def _add_md5(params: dict[str, Any], **_: object) -> None:
    body = params["Body"]
    start = body.tell()
    digest = hashlib.md5(usedforsecurity=False)
    while chunk := body.read(CHUNK):
        digest.update(chunk)
    body.seek(start)
    params["ContentMD5"] = b64encode(digest.digest()).decode()


class Bucket:
    """One object for each value; large ones are transferred in parts."""

    def __init__(self, url: str, client: Any, *, has_host_credentials: bool) -> None:
        self._url = url
        self._client = client
        self._has_host_credentials = has_host_credentials
        self._name, self._prefix, _ = parse(url)
        self._transfer = TransferConfig(
            max_concurrency=6, max_io_queue=16, preferred_transfer_client="classic"
        )
        self.was_refused = False
        """Whether the server refused the credentials of this host, which may have newer ones."""

    def send_checksums(self) -> None:
        """Add `Content-MD5` to all further uploads, as a bucket with Object Lock demands."""
        for operation in ("PutObject", "UploadPart"):
            self._client.meta.events.register(f"before-parameter-build.s3.{operation}", _add_md5)

    def put(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Upload a file.

        Raises:
            Misconfigured: the credentials of this host are refused; they may be for something else.
        """
        key = self._prefix + value_id
        try:
            with self._as_os_error():
                self._client.upload_file(str(path), self._name, key, Config=self._transfer)
        except _RefusedError as error:
            if not self._has_host_credentials:
                raise
            raise Misconfigured(
                f"the value store {self._url} refuses the AWS credentials of this host: "
                f"{error.strerror}"
            ) from error

    def get(self, value_id: str, path: Path, *, may_link: bool) -> None:
        """Download a value."""
        arguments = self._name, self._prefix + value_id, str(path)
        self._read(partial(self._client.download_file, *arguments, Config=self._transfer))

    def chunks(self, value_id: str) -> Iterator[bytes]:
        """Yield the content of a value."""
        response = self._read(partial(self._client.get_object, **self._bucket_and_key(value_id)))
        with self._as_os_error(), closing(response["Body"]) as body:
            yield from body.iter_chunks(CHUNK)

    def delete(self, value: StoredValue) -> None:
        """Delete an object, and the parts that an interrupted upload left."""
        arguments = self._bucket_and_key(value.id)
        with self._as_os_error():
            self._client.delete_object(**arguments)
        if value.size >= self._transfer.multipart_threshold:
            with suppress(OSError), self._as_os_error():  # a policy may not allow it
                response = self._client.list_multipart_uploads(
                    Bucket=self._name, Prefix=arguments["Key"]
                )
                for upload in response.get("Uploads", ()):
                    self._client.abort_multipart_upload(**arguments, UploadId=upload["UploadId"])

    def names(self) -> list[str]:
        """Return the names of all objects below the prefix; this needs s3:ListBucket."""
        listing = self._client.get_paginator("list_objects_v2")
        with self._as_os_error():
            pages = listing.paginate(Bucket=self._name, Prefix=self._prefix, Delimiter="/")
            keys = [item["Key"] for page in pages for item in page.get("Contents", ())]
        return [key.removeprefix(self._prefix) for key in keys]

    def _bucket_and_key(self, name: str) -> dict[str, str]:
        return {"Bucket": self._name, "Key": self._prefix + name}

    def _read[T](self, request: Callable[[], T]) -> T:
        """Request an object. Without s3:ListBucket, AWS denies the access to a missing one."""
        try:
            with self._as_os_error():
                return request()
        except _DeniedError:
            if not self._denies_only_missing_objects():
                raise
        try:
            with self._as_os_error():
                return request()  # the right may have been granted before the probe
        except _DeniedError as error:
            raise FileNotFoundError(errno.ENOENT, "it has no such object") from error

    def _denies_only_missing_objects(self) -> bool:
        with suppress(OSError), self._as_os_error():  # it may be there already
            self._client.put_object(**self._bucket_and_key(_PROBE), Body=b"")
        if self._error_of_head(_PROBE) is not None:
            return False
        return isinstance(self._error_of_head(new_value_id()), _DeniedError)

    def _error_of_head(self, name: str) -> OSError | None:
        try:
            with self._as_os_error():
                self._client.head_object(**self._bucket_and_key(name))
        except OSError as error:
            return error
        return None

    @contextmanager
    def _as_os_error(self) -> Iterator[None]:
        try:
            yield
        # botocore raises RuntimeError if renewed credentials have expired, too.
        except (Boto3Error, BotoCoreError, ClientError, RuntimeError) as error:
            # The error of an upload wraps that of its request.
            causes = [
                cause for cause in (error, error.__context__) if isinstance(cause, ClientError)
            ]
            code = causes[0].response["Error"].get("Code", "") if causes else ""
            converted = _os_error(code, str(error).rpartition("An error occurred ")[2])
            self.was_refused |= isinstance(converted, _RefusedError) and self._has_host_credentials
            raise converted from error


class _RefusedError(PermissionError):
    """The server refused the credentials of a request."""


class _DeniedError(_RefusedError):
    """They may be valid, and lack a right."""


def _os_error(code: str, reason: str) -> OSError:
    if code in _MISSING:
        return FileNotFoundError(errno.ENOENT, "it has no such object")
    if any(word in reason for word in _FULL):
        return OSError(errno.ENOSPC, reason)
    if code in _DENIED:
        return _DeniedError(errno.EACCES, f"{reason.rstrip('.')}; flowctl needs {_RIGHTS}")
    if code in _INVALID_CREDENTIALS:
        return _RefusedError(errno.EACCES, reason)
    return OSError(errno.EIO, reason)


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

    options = dict(parse_qsl(parts.query))
    prefix = parts.path.strip("/")

    if "@" in url:
        raise InvalidInput(
            "the URL of a store must not contain credentials",
            remedy=f"set {' and '.join(bucket_clients.VARIABLES)}",
        )
    if unknown := options.keys() - _OPTIONS:
        raise InvalidInput(f'unknown option "{min(unknown)}" of the store', remedy=remedy)
    if not parts.netloc or not options.get("endpoint", "http://").startswith(
        ("http://", "https://")
    ):
        raise InvalidInput(f'invalid store "{url}"', remedy=remedy)

    return parts.netloc, prefix and f"{prefix}/", options


def with_options(url: str, options: dict[str, str]) -> str:
    """Return a valid URL with further options.

    >>> with_options("s3://data/flows?region=eu-west-1", {"endpoint": "http://store:9000"})
    's3://data/flows?region=eu-west-1&endpoint=http://store:9000'
    """
    query = urlencode(parse(url)[2] | options, safe=":/@[]")
    return f"{url.partition('?')[0]}?{query}"


def new_bucket(url: str, credentials: str) -> Bucket | None:
    """Return a bucket for `KEY_ID:SECRET`, or else for the credentials of this host.

    Returns None if the host has none.

    Raises:
        InvalidInput: the URL is invalid.
        Misconfigured: boto3 is missing, or the settings of AWS on this host are invalid.
    """
    client = bucket_clients.open_client(url, parse(url)[2], credentials)
    return None if client is None else Bucket(url, client, has_host_credentials=not credentials)


class _Opened(NamedTuple):
    bucket: Bucket | None
    until: float
    """Monotonic seconds."""


_opened: dict[tuple[object, ...], _Opened] = {}


def open_bucket(control: Control, url: str) -> Bucket:
    """Return a configured bucket.

    It has the stored credentials if this host can decrypt them, and else those of the host.

    Raises:
        Misconfigured: this host has neither.
    """
    stored = {setting.url: setting.credentials for setting in control.store.values.settings()}.get(
        url
    )
    try:
        credentials = _keys_in(control.settings.secret_keys).decrypt(stored) if stored else ""
    except Refused:
        credentials = ""
    if bucket := _cached_bucket(url, credentials, control.clock.monotonic()):
        return bucket
    of_host = f"give it a role, a profile, or {' and '.join(bucket_clients.VARIABLES)}"
    keys = f"copy the keys for secrets to {control.settings.secret_keys}, or " if stored else ""
    raise Misconfigured(
        f"this host has no credentials for the value store {url}", remedy=keys + of_host
    )


def _cached_bucket(url: str, credentials: str, now: float) -> Bucket | None:
    """Return the bucket of this process: a forked one must not use its parent's connections."""
    key = url, credentials, os.getpid()
    opened = _opened.get(key)
    if opened is None or now >= opened.until or (opened.bucket and opened.bucket.was_refused):
        bucket = new_bucket(url, credentials)
        opened = _opened[key] = _Opened(bucket, inf if bucket else now + _SEARCH_PAUSE)
    return opened.bucket

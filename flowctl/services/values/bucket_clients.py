"""Clients of S3, with stored credentials or with those that the tools of AWS find on this host."""

import os
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import Any

lazy import boto3
lazy from botocore.config import Config

from flowctl.errors import Misconfigured

VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_TOKENS = ("AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN")
_DEFAULT_REGION = "us-east-1"
_SETTINGS = {
    "connect_timeout": 5,
    "defaults_mode": "legacy",
    "max_pool_connections": 32,
    # Many compatible servers refuse the newer checksums.
    "request_checksum_calculation": "when_required",
    "response_checksum_validation": "when_required",
}


def lasting_credentials() -> str:
    """Return `KEY_ID:SECRET` from the variables of this process.

    It is empty if the process has no credentials, or temporary ones.
    """
    parts = [os.environ.get(name, "").strip() for name in VARIABLES]
    is_temporary = any(map(os.environ.get, _TOKENS))
    return ":".join(parts) if all(parts) and not is_temporary else ""


def open_client(url: str, options: Mapping[str, str], credentials: str) -> Any:
    """Return a client for `KEY_ID:SECRET`, or else for the credentials of this host.

    Returns None if the host has none.

    Raises:
        Misconfigured: boto3 is missing, or the settings of AWS on this host are invalid.
    """
    with _settings_errors(url):
        session = _session(credentials)
        if (effective := session.get_credentials()) is None:
            return None
        effective.get_frozen_credentials()  # logs in to SSO, or assumes a role
        return _client(session, options)


def configured_options(url: str, options: Mapping[str, str]) -> dict[str, str]:
    """Return the endpoint and the region that this host's variables or profile add to a URL.

    Raises:
        Misconfigured: as for `open_client`.
    """
    if "endpoint" in options:
        return {}
    with _settings_errors(url):
        session = _session("unused:unused")  # no request is made
        with closing(_client(session, options)) as client:
            endpoint = client.meta.endpoint_url
        with closing(_client(session, options, ignore_configured_endpoint_urls=True)) as client:
            added = {} if endpoint == client.meta.endpoint_url else {"endpoint": endpoint}
        region = os.environ.get("AWS_REGION") or session.region_name
    if region and "region" not in options:
        added["region"] = region
    return added


def _session(credentials: str) -> Any:
    return boto3.Session(*credentials.split(":", 1)) if credentials else boto3.Session()


def _client(session: Any, options: Mapping[str, str], **settings: bool) -> Any:
    return session.client(
        "s3",
        endpoint_url=options.get("endpoint"),
        region_name=options.get("region", _DEFAULT_REGION),
        config=Config(retries={"mode": "standard"}, **_SETTINGS, **settings),
    )


@contextmanager
def _settings_errors(url: str) -> Iterator[None]:
    try:
        from botocore.exceptions import BotoCoreError, ClientError
    except ImportError as error:
        raise _without_boto3(url) from error

    try:
        yield
    except ImportError as error:
        raise _without_boto3(url) from error
    # The last three come from invalid endpoints, expired tokens and `credential_process`.
    except (BotoCoreError, ClientError, ValueError, RuntimeError, OSError) as error:
        names = sorted(name for name in os.environ if name.startswith("AWS_"))
        locations = ", ".join([*names, "the files in ~/.aws"])
        raise Misconfigured(
            f"the value store {url} cannot be used with the AWS settings of this host: {error}",
            remedy=f"check {locations}",
        ) from error


def _without_boto3(url: str) -> Misconfigured:
    return Misconfigured(
        f"the value store {url} needs boto3 on this host",
        remedy="pip install boto3 cryptography, where flowctl is installed",
    )

"""A bucket takes the credentials, settings and rights that the tools of AWS take."""

import json
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import InvalidInput, Misconfigured, NotFound, Unavailable
from flowctl.model.calls.messages import Payload
from flowctl.portable.formats.references import LARGE, ids_in
from flowctl.services.calls import calls
from flowctl.services.control import Control, open_control
from flowctl.services.values import bucket_clients, buckets, configuration, payloads
from tests.servers import minio
from tests.support import stores
from tests.support.needs import need

pytestmark = pytest.mark.slow("servers")
CONTENT = os.urandom(LARGE + 1)
LEAST_RIGHTS = ("s3:GetObject", "s3:PutObject", "s3:DeleteObject")


@pytest.fixture(scope="module")
def server() -> Iterator[minio.MinioServer]:
    need(bool(minio.program()), "MinIO")
    with closing(minio.MinioServer()) as made:
        yield made.start()


@pytest.fixture
def control(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Control]:
    monkeypatch.setattr(buckets, "_opened", {})
    settings = load({"FLOWCTL_HOME": str(tmp_path / "home")})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        stores.migrate(opened.store)
        stores.apply(opened.store, stores.shop())
        yield opened.for_user("cli")


def temporary(server: minio.MinioServer, *rights: str) -> dict[str, str]:
    """Return the variables of a session with these rights."""
    import boto3

    statement = {"Effect": "Allow", "Action": rights, "Resource": "arn:aws:s3:::values/flows/*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    session = boto3.Session(*minio.CREDENTIALS.values(), region_name="us-east-1")
    with closing(session.client("sts", endpoint_url=server.endpoint)) as client:
        role = "arn:aws:iam::000000000000:role/test"
        found = client.assume_role(RoleArn=role, RoleSessionName="test", Policy=policy)
    return {
        "AWS_ACCESS_KEY_ID": found["Credentials"]["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": found["Credentials"]["SecretAccessKey"],
        "AWS_SESSION_TOKEN": found["Credentials"]["SessionToken"],
    }


def set_variables(monkeypatch: pytest.MonkeyPatch, variables: dict[str, str]) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


def write_profile(file: Path, variables: dict[str, str], *lines: str) -> dict[str, str]:
    """Write the profile `shop`, and return the variables that select it."""
    keys = [f"{name.lower()} = {value}" for name, value in variables.items()]
    file.write_text("\n".join(["[profile shop]", *keys, *lines]))
    return {"AWS_CONFIG_FILE": str(file), "AWS_PROFILE": "shop"}


def send(control: Control) -> Payload:
    return calls.sendable(control, "shop", [calls.bytes_payload(CONTENT)])[0]


def store_of(control: Control, value: Payload) -> str:
    (found,) = control.store.values.find(ids_in(value.body)).values()
    return found.store


def test_temporary_credentials_with_the_least_rights_work_and_are_not_stored(
    control: Control, server: minio.MinioServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_variables(monkeypatch, temporary(server, *LEAST_RIGHTS))
    assert configuration.set_store(control, server.url).needs_host_credentials
    assert control.store.values.settings()[0].credentials is None
    value = send(control)
    assert store_of(control, value) == server.url
    assert payloads.python_value(control, value.body) == CONTENT


@pytest.mark.parametrize("origin", ["variables", "profile"])
def test_configured_endpoint_and_region_are_stored(
    control: Control,
    server: minio.MinioServer,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    origin: str,
) -> None:
    variables = minio.CREDENTIALS | {"AWS_ENDPOINT_URL": server.endpoint, "AWS_REGION": "eu-west-1"}
    if origin == "profile":
        lines = f"endpoint_url = {server.endpoint}", "region = eu-west-1"
        variables = write_profile(tmp_path / "config", minio.CREDENTIALS, *lines)
    # The proxy keeps a client that ignores the endpoint on this machine.
    set_variables(monkeypatch, variables | {"https_proxy": server.endpoint})
    chosen = configuration.set_store(control, "s3://values/flows")
    assert chosen.place == f"{server.url}&region=eu-west-1"
    assert chosen.needs_host_credentials == (origin == "profile")
    assert store_of(control, send(control)) == chosen.place


def test_invalid_or_missing_credentials_are_named_and_change_nothing(
    control: Control, server: minio.MinioServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(InvalidInput, match="needs credentials"):
        configuration.set_store(control, server.url)
    set_variables(monkeypatch, temporary(server, "s3:GetObject", "s3:PutObject"))
    with pytest.raises(Unavailable, match=r"DeleteObject operation.* needs s3:GetObject"):
        configuration.set_store(control, server.url)
    monkeypatch.setenv("AWS_PROFILE", "gone")
    with pytest.raises(Misconfigured, match=r"profile \(gone\)") as raised:
        configuration.set_store(control, server.url)
    assert "AWS_PROFILE" in raised.value.remedy
    assert control.store.values.settings() == []


def test_sender_with_other_rights_uses_the_database_until_its_profile_changes(
    control: Control,
    server: minio.MinioServer,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    set_variables(monkeypatch, write_profile(tmp_path / "config", minio.CREDENTIALS))
    configuration.set_store(control, server.url)
    write_profile(tmp_path / "config", temporary(server, "s3:GetObject"))
    value = send(control)
    assert store_of(control, value) == "database"
    assert payloads.python_value(control, value.body) == CONTENT
    assert "refuses the AWS credentials of this host" in caplog.text
    write_profile(tmp_path / "config", minio.CREDENTIALS)
    assert store_of(control, send(control)) == server.url


@pytest.fixture
def _denied_if_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn 404 into 403, as AWS does without s3:ListBucket; MinIO never does."""
    open_client = bucket_clients.open_client

    def deny(parsed: dict[str, Any], **_: object) -> None:
        if parsed["ResponseMetadata"]["HTTPStatusCode"] == 404:
            parsed["Error"] = {"Code": "403", "Message": "Forbidden"}

    def open_denying(*arguments: Any) -> Any:
        client = open_client(*arguments)
        client.meta.events.register("after-call.s3", deny)
        return client

    monkeypatch.setattr(bucket_clients, "open_client", open_denying)


@pytest.mark.usefixtures("_denied_if_missing")
def test_denied_object_is_missing_only_if_others_can_be_read(
    control: Control, server: minio.MinioServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_variables(monkeypatch, temporary(server, *LEAST_RIGHTS))
    configuration.set_store(control, server.url)
    kept, lost = send(control), send(control)
    with closing(server.client()) as client:
        client.delete_object(Bucket=minio.BUCKET, Key=f"flows/{ids_in(lost.body)[0]}")
    with pytest.raises(NotFound, match="is missing in"):
        payloads.python_value(control, lost.body)
    set_variables(monkeypatch, temporary(server, "s3:PutObject"))
    monkeypatch.setattr(buckets, "_opened", {})
    with pytest.raises(Unavailable, match="needs s3:GetObject"):
        payloads.python_value(control, kept.body)

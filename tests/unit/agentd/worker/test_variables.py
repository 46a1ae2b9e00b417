"""Executors get decrypted secrets, or do not start: with the reason and its remedy."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

from agentd.execution.variables import executor_variables
from flowctl.base.config import encryption
from flowctl.errors import Misconfigured, Refused
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.secret import Secret, SecretReference
from flowctl.services import secret_keys
from tests.support.agent_transcript import make_assignment

PRIVATE = encryption.new_private_key()
ENV = {"LEVEL": "debug", "API_KEY": SecretReference("api-key")}


def assignment(name: str = "api-key", private: str = PRIVATE) -> Assignment:
    public = encryption.public_key_of(private)
    found = make_assignment(env=ENV)
    network = found.processor.network
    secret = Secret(
        network=network, name=name, key_id=encryption.id_of(public), version=1,
        encrypted=encryption.encrypt("s3cret", public, f"{network}/api-key"),
        updated_by="ana", updated_at=datetime.now(UTC),
    )  # fmt: skip
    return msgspec.structs.replace(found, secrets=(secret,))


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "data" / "secret.keys"
    secret_keys.add(path, encryption.new_private_key())
    secret_keys.add(path, PRIVATE)
    return path


def test_a_secret_becomes_a_variable(file: Path) -> None:
    variables = executor_variables(assignment(), str(file))
    assert variables.values == {"LEVEL": "debug", "API_KEY": "s3cret"}
    assert variables.secrets == ("s3cret",)


def test_the_key_file_is_private(file: Path) -> None:
    assert file.stat().st_mode & 0o777 == 0o600


def test_keys_stay_known_while_the_file_is_missing(file: Path) -> None:
    plain = msgspec.structs.replace(assignment(), processor=make_assignment().processor)
    executor_variables(plain, str(file))
    file.unlink()
    assert executor_variables(assignment(), str(file)).secrets == ("s3cret",)


def test_a_key_that_is_added_later_is_found(tmp_path: Path) -> None:
    path = tmp_path / "secret.keys"
    with pytest.raises(Refused, match=f"{path} does not contain key") as refused:
        executor_variables(assignment(), str(path))
    assert "copy the file" in refused.value.remedy
    secret_keys.add(path, PRIVATE)
    assert executor_variables(assignment(), str(path)).secrets == ("s3cret",)


def test_a_missing_secret_names_the_command_that_sets_it(file: Path) -> None:
    missing = msgspec.structs.replace(assignment(), secrets=())
    with pytest.raises(Refused, match='secret "api-key" has no value') as refused:
        executor_variables(missing, str(file))
    assert refused.value.remedy == f"flowctl secret set {missing.processor.network}/api-key"


def test_a_damaged_key_file_is_named(tmp_path: Path) -> None:
    path = tmp_path / "secret.keys"
    path.write_text("postgresql://me@db/x\n")
    with pytest.raises(Misconfigured, match=f"{path} does not contain keys"):
        executor_variables(assignment(), str(path))

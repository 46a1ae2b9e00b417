"""The secrets in the files of variables that code loads itself."""

import os

import pytest
from msgspec import structs

from agentd.execution.identity import Identity
from agentd.execution.own_secrets import secrets_in_files
from agentd.worker.executors.executor_setup import mask_of
from flowctl.model.networks.source import Source, SourceKind
from tests.support.agent_transcript import make_assignment
from tests.support.projects import write


@pytest.mark.parametrize(
    "file",
    [
        "app/.env",
        "app/.env.production",
        "app/src/shop/settings/.env",
        "app/deploy/prod.env",
        "app/shop/settings.ini",
        ".env",
        "etc/shop.conf",
    ],
)
def test_the_files_that_libraries_load_are_found(tmp_path, file):
    text = "[settings]\nDEBUG=true\nHOST=shop\nexport API_TOKEN='t0 ken'\nDB = pg://a:pa55@db\n"
    write(tmp_path, {"app/shop.py": "", file: text})
    source = Source(kind=SourceKind.PATH, watch=(str(tmp_path / "etc/shop.conf"),))
    assert set(secrets_in_files(str(tmp_path / "app"), source)) == {"t0 ken", "pa55"}


WORKER = Identity(worker="w", deployment="d", network="n", agent="a", python="", status="")


def test_defaults_and_names_of_accounts_stay_readable(tmp_path):
    lines = [
        "POSTGRES_PASSWORD=postgres",
        "SECRET_KEY=ChangeMe",
        "MYSQL_USER=shop",
        "MYSQL_PASSWORD=shop",
        "BROKER=amqp://orders:orders@mq",
        "API_TOKEN=postgres-7",
        "SMTP_PASSWORD=walnut",
    ]
    write(tmp_path, {".env": "\n".join(lines)})
    assert secrets_in_files(str(tmp_path), Source(kind=SourceKind.PATH)) == ["postgres-7", "walnut"]


def test_samples_and_pipes_are_not_read(tmp_path):
    write(tmp_path, {".env.example": "PASSWORD=password"})
    os.mkfifo(tmp_path / ".env")
    assert secrets_in_files(str(tmp_path), Source(kind=SourceKind.PATH)) == []


def test_executors_mask_the_secrets_of_its_folder(tmp_path):
    write(tmp_path, {".env": "API_TOKEN=t0ken-1"})
    assignment = make_assignment()
    source = Source(kind=SourceKind.PATH, path=str(tmp_path))
    spec = structs.replace(assignment.processor.spec, source=source)
    processor = structs.replace(assignment.processor, spec=spec)
    mask = mask_of(structs.replace(assignment, processor=processor), WORKER, ["other"])
    assert mask.hide("KeyError: t0ken-1, other") == "KeyError: ***, ***"

"""Secrets are recognized by their values and by what surrounds them."""

import json
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.services.access.redaction import Redactor, of_machine

KEY = (
    "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXkt\nzzz=\n-----END OPENSSH PRIVATE KEY-----"
)


@pytest.mark.parametrize(
    ("text", "secret"),
    [
        ("postgresql://me:s3cr/et@db/x failed", "s3cr/et"),
        ("cloning https://ghp_abc123@git.example/x.git", "ghp_abc123"),
        ("GET /hook?a=1&api_key=abc123&b=2", "abc123"),
        ("Authorization: Bearer abc.def-123", "abc.def-123"),
        ('{"db_password": "abc123", "b": 2}', "abc123"),
        ("DB_PASSWORD = 'abc123'", "abc123"),
        (f"key:\n{KEY}\nend", "b3BlbnNzaC1rZXkt"),
        ("token flowctl_AbCdEf123456 used", "AbCdEf123456"),
        ('{"password": "correct horse", "b": 2}', "horse"),
        ("PASSWORD = 'it\\'s a, horse'", "horse"),
        ("Authorization: token abc123", "abc123"),
        ("Cookie: a=1; session=abc123", "abc123"),
        ("X-Api-Key: abc123", "abc123"),
        ("got eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxIn0.dozjgNry", "dozjgNry"),
    ],
)
def test_unknown_secrets_are_recognized(text: str, secret: str) -> None:
    clean = Redactor().text(text)
    assert secret not in clean
    assert "***" in clean


@pytest.mark.parametrize(
    "text",
    [
        "agent h1 is running with 3 slots",
        "at 2026-12-20T22:31:09.120+00:00 of 4f1c2b7e9a0d4f1c2b7e9a0d4f1c2b7e9a0d4f1c",
        "price.total finished  waited 119ms",
        "token expired",
        "https://git.example/x.git",
    ],
)
def test_other_texts_are_unchanged(text: str) -> None:
    assert Redactor(["hunter2"], ['{"item": "running", "card": "4111 1111"}']).text(text) == text


def test_a_known_secret_is_found_in_all_its_forms() -> None:
    secret = 'p"ä/1'
    forms = [
        secret,
        "p%22%C3%A4%2F1",
        json.dumps(secret)[1:-1],
        json.dumps(secret, ensure_ascii=False)[1:-1],
    ]
    assert Redactor([secret]).text(" ".join(forms)) == "*** *** *** ***"


def test_data_of_payloads_is_found_in_error_messages() -> None:
    redactor = Redactor(payloads=['{"card": "4111-1111", "to": "ann@example.org"}'])
    redacted = redactor.text("ValueError: card '4111-1111' of ann@example.org is invalid")
    assert redacted == "ValueError: card '***' of *** is invalid"


def test_the_path_of_a_webhook_is_a_secret(tmp_path: Path) -> None:
    settings = load(
        {
            "FLOWCTL_HOME": str(tmp_path),
            "FLOWCTL_ADAPTORS": "webhook+https://chat.example/services/T1/abc123#task",
        }
    )
    redactor = Redactor(of_machine(settings, {}))
    assert redactor.text(" ".join(settings.adaptors)) == "webhook+https://***#task"


def test_boolean_environment_values_are_not_secrets(tmp_path: Path) -> None:
    environ = {"TOKENIZERS_PARALLELISM": "false", "APP_TOKEN": "abc123"}
    redactor = Redactor(of_machine(load({"FLOWCTL_HOME": str(tmp_path)}), environ))
    assert redactor.text("it is false for abc123") == "it is false for ***"


def test_lists_of_secrets_are_removed() -> None:
    assert Redactor().value({"tokens": ["abc123"], "names": ["a"]}) == {
        "tokens": ["***"], "names": ["a"],
    }  # fmt: skip


def test_names_of_objects_are_kept_in_documents() -> None:
    spec = {"name": "orders", "source": {"code": "x = 'orders'"}, "env": {"MODE": "orders"}}
    assert Redactor(["orders"]).value(spec) == {
        "name": "orders", "source": {"code": "x = '***'"}, "env": {"MODE": "***"},
    }  # fmt: skip

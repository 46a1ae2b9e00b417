"""Which values of an `env_file` are masked in logs."""

import pytest

from flowctl.base.text.secret_variables import secret_parts


@pytest.mark.parametrize(
    "name",
    ["STRIPE_KEY_LIVE", "API_KEY_2", "APIKEY2", "DB_PASS_PROD", "SECRET_URL", "SLACK_WEBHOOK_URL"],
)
def test_a_word_anywhere_in_the_name_makes_a_secret(name: str) -> None:
    assert list(secret_parts({name: "hush"})) == ["hush"]


@pytest.mark.parametrize(
    "line",
    [
        "MAX_TOKENS=1000", "TOKEN_TTL=3600", "PASSWORD_MIN_LENGTH=1000", "USE_AUTH=true",
        "SECRET_ROTATION=False", "KEYBOARD=swiss", "AUTHOR=anna", "KEY_FILE=/etc/key",
        "AUTH_METHOD=basic", "DB=postgresql://ana@db/x?sslmode=require",
    ],
)  # fmt: skip
def test_ordinary_values_are_no_secrets(line: str) -> None:
    name, _, value = line.partition("=")
    assert list(secret_parts({name: value})) == []


@pytest.mark.parametrize(
    ("name", "value", "secrets"),
    [
        ("DB_PASSWORD", "123456", ["123456"]),
        ("DB", "postgresql://ana:a%40bcd@db/x", ["a%40bcd", "a@bcd"]),
        ("DB", "postgresql://db/x?user=ana&password=hush&a=b", ["hush"]),
        ("DB", "host=db password='a b c' user=ana", ["a b c"]),
        ("DB", "Server=db;Pwd=hush;", ["hush"]),
        ("FEED", "https://example.org/a?api_key=hush&sig=abcd", ["hush", "abcd"]),
    ],
)
def test_passwords_are_found_inside_values(name: str, value: str, secrets: list[str]) -> None:
    assert list(secret_parts({name: value})) == secrets


def test_token_counts_as_a_word() -> None:
    secret = ["TOKEN", "ACCESSTOKEN", "API_TOKENS", "TOKEN2", "tokenForGitHub", "TOKEN_OF_BOT"]
    others = ["SEARCH_TOKENIZATION", "TOKENIZER", "SECRETARY"]
    assert list(secret_parts({name: name for name in [*secret, *others]})) == secret

"""Secrets are decrypted only with their private key, and only in their own place."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowctl.base.config import encryption
from flowctl.errors import Malformed

PRIVATE = encryption.new_private_key()
PUBLIC = encryption.public_key_of(PRIVATE)


@pytest.mark.slow
@given(st.text(alphabet=st.characters(exclude_categories=["Cs"])))
def test_value_round_trips(value: str) -> None:
    assert encryption.decrypt(encryption.encrypt(value, PUBLIC, "a/b"), PRIVATE, "a/b") == value


def test_a_value_cannot_be_moved_to_another_secret() -> None:
    encrypted = encryption.encrypt("value", PUBLIC, "shop/key")
    with pytest.raises(Malformed, match="belongs to another place"):
        encryption.decrypt(encrypted, PRIVATE, "shop/other")


def test_another_key_does_not_decrypt_it() -> None:
    encrypted = encryption.encrypt("value", PUBLIC, "shop/key")
    with pytest.raises(Malformed):
        encryption.decrypt(encrypted, encryption.new_private_key(), "shop/key")


@pytest.mark.parametrize("place", [0, 31, 32, -1])
def test_a_changed_value_is_refused(place: int) -> None:
    content = bytearray(encryption._bytes(encryption.encrypt("value", PUBLIC, "shop/key")))
    content[place] ^= 1
    changed = encryption.base64.urlsafe_b64encode(content).decode()
    with pytest.raises(Malformed):
        encryption.decrypt(changed, PRIVATE, "shop/key")


def test_the_same_value_is_encrypted_differently_each_time() -> None:
    assert encryption.encrypt("value", PUBLIC, "a/b") != encryption.encrypt("value", PUBLIC, "a/b")


@pytest.mark.parametrize("text", ["", "flowctl-private-key-", "flowctl-private-key-AAAA", "ä", "%"])
def test_invalid_private_key_is_rejected(text: str) -> None:
    with pytest.raises(Malformed):
        encryption.public_key_of(text)

"""Encryption of secrets with a public key; only the private key decrypts them.

Each value is encrypted with a new key, derived from an X25519 key exchange between a new key pair
and the public key (HKDF-SHA256, ChaCha20-Poly1305). The place of a value is authenticated, so an
encrypted value that is copied to another place cannot be decrypted there.
"""

import base64
import binascii
from hashlib import sha256

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from flowctl.errors import Malformed

PREFIX = "flowctl-private-key-"
"""Begins every private key, so that people and scanners recognise it."""
_SIZE = 32
"""Bytes of a key."""
_NONCE = bytes(12)
"""May be constant, because no key encrypts more than one value."""


def new_private_key() -> str:
    """Return a new private key as text."""
    return (
        PREFIX + base64.urlsafe_b64encode(X25519PrivateKey.generate().private_bytes_raw()).decode()
    )


def public_key_of(private: str) -> str:
    """Return the public key that belongs to a private key.

    Raises:
        Malformed: it is not a private key.
    """
    return base64.urlsafe_b64encode(_private(private).public_key().public_bytes_raw()).decode()


def id_of(public: str) -> str:
    """Return the identifier of a public key."""
    return sha256(public.encode()).hexdigest()[:16]


def encrypt(value: str, public: str, place: str) -> str:
    """Encrypt a value for a place, such as `network/name`."""
    receiver = X25519PublicKey.from_public_bytes(_bytes(public))
    sender = X25519PrivateKey.generate()
    sender_key = sender.public_key().public_bytes_raw()
    cipher = ChaCha20Poly1305(
        _derive_key(sender.exchange(receiver), sender_key + receiver.public_bytes_raw())
    )
    return base64.urlsafe_b64encode(
        sender_key + cipher.encrypt(_NONCE, value.encode(), place.encode())
    ).decode()


def decrypt(encrypted: str, private: str, place: str) -> str:
    """Decrypt a value.

    Raises:
        Malformed: it was changed, or encrypted with another key or for another place.
    """
    receiver = _private(private)
    content = _bytes(encrypted)
    sender_key = content[:_SIZE]
    rest = content[_SIZE:]
    try:
        shared = receiver.exchange(X25519PublicKey.from_public_bytes(sender_key))
        cipher = ChaCha20Poly1305(
            _derive_key(shared, sender_key + receiver.public_key().public_bytes_raw())
        )
        return cipher.decrypt(_NONCE, rest, place.encode()).decode()
    except (InvalidTag, ValueError) as error:
        raise Malformed("the encrypted value is damaged, or belongs to another place") from error


def _derive_key(shared: bytes, keys: bytes) -> bytes:
    context = b"flowctl secret" + keys
    return HKDF(algorithm=SHA256(), length=_SIZE, salt=None, info=context).derive(shared)


def _private(text: str) -> X25519PrivateKey:
    try:
        return X25519PrivateKey.from_private_bytes(_bytes(text.removeprefix(PREFIX)))
    except ValueError as error:
        raise Malformed("not a private key of flowctl") from error


def _bytes(text: str) -> bytes:
    try:
        return base64.b64decode(text, altchars=b"-_", ignorechars=b" \t\r\n")
    except binascii.Error as error:
        raise Malformed("not base64") from error

"""The private authority of a cluster, and the certificates that it issues to the servers."""

import secrets
from base64 import b64decode
from collections.abc import Iterable
from datetime import datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from msgspec import Struct

from flowctl.features.hosts.rules.servers.changes import LIFETIME
from flowctl.features.hosts.rules.servers.facts import Certificate

_AUTHORITY_LIFETIME = timedelta(days=50 * 365)
"""Every client has its certificate, so it is replaced only if its key has leaked."""
_CLOCK_TOLERANCE = timedelta(days=1)
_NAME = "flowctl authority"


class Authority(Struct, frozen=True, kw_only=True):
    """A certificate and its key, as PEM."""

    certificate: str
    key: str
    links: str = ""
    """Certificates of each key but the first, signed with the key before it; the newest first."""


def create(now: datetime) -> Authority:
    """Return a new authority."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = _name(f"{_NAME} {secrets.token_hex(4)}")
    return Authority(certificate=_of_authority(name, key, key, now), key=_key_text(key))


def is_among(certificates: str) -> bool:
    """Return whether a PEM text has the certificate of an authority that `create` has made."""
    try:
        loaded = x509.load_pem_x509_certificates(certificates.encode())
    except ValueError:
        return False
    subjects = (certificate.subject.rfc4514_string() for certificate in loaded)
    return any(subject.startswith(f"CN={_NAME} ") for subject in subjects)


def successor(former: Authority, now: datetime) -> Authority:
    """Return an authority with a new key, whose servers the clients of the former one accept too.

    It keeps the name, so that its links do not count for the length of a path (RFC 5280, 6.1).
    """
    certificate, former_key = _load(former)
    name = certificate.subject
    key = ec.generate_private_key(ec.SECP256R1())
    return Authority(
        certificate=_of_authority(name, key, key, now),
        key=_key_text(key),
        links=_of_authority(name, key, former_key, now) + former.links,
    )


def issue(authority: Authority, names: Iterable[str], now: datetime) -> str:
    """Return a certificate for host names and addresses, its chain and its new key, as PEM."""
    usages = [ExtendedKeyUsageOID.SERVER_AUTH]
    alternatives = map(_alternative_name, sorted(names))
    certificate, key = _issue(authority, "flowctl servers", alternatives, usages, now)
    return certificate + authority.links + key


def issue_for_member(
    authority: Authority, subject: str, names: Iterable[str], now: datetime
) -> str:
    """Return a certificate with which a member serves and calls the others, and its new key."""
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    listed = sorted(names)
    # Erlang looks for the address in the name of a node among the host names.
    as_text = [x509.DNSName(name) for name in listed if ":" not in name]
    alternatives = dict.fromkeys([*map(_alternative_name, listed), *as_text])
    return "".join(_issue(authority, subject, alternatives, usages, now))


def _issue(
    authority: Authority,
    subject: str,
    alternatives: Iterable[x509.GeneralName],
    usages: Iterable[x509.ObjectIdentifier],
    now: datetime,
) -> tuple[str, str]:
    issuer, issuer_key = _load(authority)
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _builder(_name(subject), key, now, LIFETIME).issuer_name(issuer.subject)
    builder = builder.add_extension(
        x509.BasicConstraints(ca=False, path_length=None), critical=True
    )
    builder = builder.add_extension(_key_usage(is_authority=False), critical=True)
    for extension in (
        x509.SubjectAlternativeName(alternatives),
        x509.ExtendedKeyUsage(usages),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()),
    ):
        builder = builder.add_extension(extension, critical=False)
    return _signed(builder, issuer_key), _key_text(key)


def read(encoded: str) -> Certificate | None:
    """Return the names and the end of a certificate (DER in base64), or None if it is damaged."""
    try:
        certificate = x509.load_der_x509_certificate(b64decode(encoded))
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except ValueError, x509.ExtensionNotFound, x509.InvalidVersion, x509.DuplicateExtension:
        return None
    return Certificate(
        names=frozenset(str(name.value) for name in names),
        expires_at=certificate.not_valid_after_utc,
    )


def _load(authority: Authority) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    key = serialization.load_pem_private_key(authority.key.encode(), password=None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return x509.load_pem_x509_certificate(authority.certificate.encode()), key


def _of_authority(
    name: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    signer: ec.EllipticCurvePrivateKey,
    now: datetime,
) -> str:
    """Return a certificate for the key of an authority."""
    builder = _builder(name, key, now, _AUTHORITY_LIFETIME).issuer_name(name)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_key_usage(is_authority=True), critical=True)
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    return _signed(builder.add_extension(identifier, critical=False), signer)


def _builder(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, now: datetime, lifetime: timedelta
) -> x509.CertificateBuilder:
    builder = x509.CertificateBuilder(
        subject_name=subject, public_key=key.public_key(), serial_number=x509.random_serial_number()
    )
    builder = builder.not_valid_before(now - _CLOCK_TOLERANCE).not_valid_after(now + lifetime)
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return builder.add_extension(identifier, critical=False)


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _alternative_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _key_usage(*, is_authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _signed(builder: x509.CertificateBuilder, key: ec.EllipticCurvePrivateKey) -> str:
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


def _key_text(key: ec.EllipticCurvePrivateKey) -> str:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    ).decode()

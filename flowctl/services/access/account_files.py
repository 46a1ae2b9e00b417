"""Account files: a context, and the certificates with which its user verifies the servers.

    [contexts.ana]
    state = "postgresql://ana:...@h1/flowctl?sslrootcert=/home/bob/authority.pem"
    ...
    [certificates]
    "/home/bob/authority.pem" = "-----BEGIN CERTIFICATE-----..."

Files of earlier releases lack the second table, and these releases ignore it.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from msgspec import Struct, structs

from flowctl.base import decoding
from flowctl.base.config import passwords, toml_source
from flowctl.base.config.contexts import Context, contexts_in
from flowctl.base.config.settings import Settings
from flowctl.base.config.url_files import NamedFile, files_in, with_files
from flowctl.base.system.files import write_atomically
from flowctl.errors import InvalidInput, Misconfigured
lazy from flowctl.services.access import contexts

_PUBLIC_PART = re.compile(
    r"-----BEGIN ((?:TRUSTED )?CERTIFICATE|X509 CRL)-----[A-Za-z0-9+/=\s]+-----END \1-----"
)
"""The file of an authority may also contain a private key."""


class AccountFile(Struct, frozen=True):
    """The content of an account file."""

    contexts: list[Context]
    certificates: dict[str, str]
    """The content of files, by their paths in the URLs."""


def certificates_of(context: Context) -> dict[str, str]:
    """Return the readable files of authorities that the URLs of a context name, by path."""
    certificates = {}
    for file in _files(context):
        if not file.is_of_client:
            with suppress(OSError):
                if text := _public_parts(Path(file.path).read_text("utf-8", errors="replace")):
                    certificates[file.path] = text
    return certificates


def left_out(context: Context, certificates: Mapping[str, str]) -> list[str]:
    """Return the other files that the URLs name, such as the key of a client."""
    return [file.path for file in _files(context) if file.path not in certificates]


def to_toml(context: Context, certificates: Mapping[str, str]) -> str:
    """Return a context with its passwords and certificates, for `read`."""
    lines = [f"[contexts.{_quoted(context.name)}]"]
    lines += [f"{key} = {_quoted(value)}" for key, value in contexts.values(context).items()]
    if certificates:
        lines += ["", "[certificates]"]
        lines += [f"{_quoted(path)} = '''\n{text}'''" for path, text in certificates.items()]
    return "".join(f"{line}\n" for line in lines)


def read(text: str, place: str) -> AccountFile:
    """Return the content of a text as `flowctl user add` prints it, in TOML or JSON.

    Raises:
        InvalidInput: it contains no context, or a damaged certificate.
        Misconfigured: a context is invalid.
    """
    try:
        is_json = text.lstrip().startswith("{")
        if is_json and decoding.depth(text.encode()) > decoding.MAX_DEPTH:
            raise InvalidInput(f"{place}: invalid JSON: {decoding.TOO_DEEP}")
        document = json.loads(text) if is_json else toml_source.parse(text, place).document
    except ValueError as error:
        raise InvalidInput(f"{place}: invalid JSON: {error}") from None

    remedy = "give the whole output of `flowctl user add`"
    listed = contexts_in(document, Path(place))
    if not listed:
        raise InvalidInput(f"{place} contains no context", remedy=remedy)

    table = document.get("certificates", {})
    if not isinstance(table, dict) or not all(_public_parts(str(pem)) for pem in table.values()):
        raise InvalidInput(f"{place} contains a damaged certificate", remedy=remedy)
    certificates = {path: _public_parts(str(pem)) for path, pem in table.items()}
    return AccountFile(list(listed.values()), certificates)


def add_context(
    settings: Settings, context: Context, certificates: Mapping[str, str], *, replace: bool
) -> Context:
    """Add a context with copies of its certificates, and return it as it is stored.

    Raises:
        Conflict: there is one of that name, and it is not to be replaced.
        Misconfigured: a file cannot be written.
    """
    contexts.check_addable(settings, context, replace=replace)
    copies = {
        file.path: store_authority(settings, certificates[file.path])
        for file in _files(context)
        if file.path in certificates
    }
    stored = structs.replace(
        context, state=with_files(context.state, copies), broker=with_files(context.broker, copies)
    )
    contexts.add(settings, stored, replace=replace)
    return stored


def store_authority(settings: Settings, certificate: str, context: str = "") -> str:
    """Write the certificate of an authority beside the configuration file, and return its path.

    The file is named after its content, or after a `context`, whose earlier file it replaces.

    Raises:
        Misconfigured: it cannot be written.
    """
    content = certificate.encode()
    folder = settings.paths.config.absolute().parent
    name = f"{context}-authority" if context else f"authority-{sha256(content).hexdigest()[:16]}"
    file = folder / f"{name}.pem"
    try:
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        write_atomically(file, content)
    except OSError as error:
        raise Misconfigured(f"cannot write {file}: {error.strerror}") from error
    return str(file)


def replaced_name(settings: Settings, context: Context) -> str:
    """Return the name of the only context with the same user and database, else its own name."""
    names = [
        known.name
        for known in contexts.list_contexts(settings)
        if context.state and _identity(known) == _identity(context)
    ]
    return names[0] if len(names) == 1 else context.name


def missing_files(context: Context) -> Iterator[str]:
    """Yield the files that the URLs of a context name, and this machine lacks."""
    for file in _files(context):
        try:
            Path(file.path).stat()
        except OSError:
            yield file.path


def _identity(context: Context) -> str:
    return passwords.with_password(context.state, "").partition("?")[0]


def _files(context: Context) -> list[NamedFile]:
    return list(dict.fromkeys([*files_in(context.state), *files_in(context.broker)]))


def _public_parts(text: str) -> str:
    """Return the certificates and revocation lists of a text, as pasting may have changed them."""
    lines = (line for part in _PUBLIC_PART.finditer(text) for line in part[0].splitlines())
    return "".join(f"{line.strip()}\n" for line in lines if line.strip())


def _quoted(value: str | bool) -> str:
    return json.dumps(value, ensure_ascii=False)

"""Copies the certificate files that the URLs name to a host.

The name of a copy is a digest of its content. So a new certificate changes the URLs of the host,
and is tried, introduced and taken back like any other change of them.
"""

from hashlib import sha256
from pathlib import Path

from flowctl.base.config.url_files import NamedFile, files_in, with_files
from flowctl.errors import Misconfigured
from flowctl.features.hosts.rules.host_install import CERTIFICATES, HostConfig, HostFacts, copy_name
from flowctl.features.hosts.services.ssh import Shell

_IS_THERE = '[ ! -s "$1" ] || echo yes'
"""A copy that is in use is not sent again: the daemons could not read the new file at first."""
_DIGEST = '[ ! -r "$1" ] || sha256sum < "$1"'


def deliver(shell: Shell, facts: HostFacts, config: HostConfig) -> HostConfig:
    """Send the files in the URLs of a configuration; return a copy with their paths on the host.

    Raises:
        Misconfigured: a file cannot be read here.
    """
    copies = {}
    for file in _files(config):
        if _has_own(shell, facts, file):
            if not file.path.startswith(f"{facts.path}/{CERTIFICATES}/"):
                shell.report(f"uses its own {file.path}")
            continue
        copies[file.path] = _copy_path(facts, file)
        shell.run(["mkdir", "-p", f"{facts.path}/{CERTIFICATES}"])
        if shell.run(["sh", "-c", _IS_THERE, "sh", copies[file.path]]).split()[-1:] != ["yes"]:
            shell.send(_read(file), copies[file.path])
    return config.with_urls(lambda url: with_files(url, copies))


def are_delivered(facts: HostFacts, config: HostConfig) -> bool:
    """Return whether the daemons of a host use the files of a configuration, or copies of them.

    Raises:
        Misconfigured: a file cannot be read here.
    """
    used = _files_in_use(facts)
    return all(file.path in used or _copy_path(facts, file) in used for file in _files(config))


def _files(config: HostConfig) -> list[NamedFile]:
    return list(dict.fromkeys([*files_in(config.state), *files_in(config.broker)]))


def _copy_path(facts: HostFacts, file: NamedFile) -> str:
    return f"{facts.path}/{CERTIFICATES}/{copy_name(_read(file), is_private=file.is_of_client)}"


def _files_in_use(facts: HostFacts) -> tuple[str, ...]:
    return facts.config.files if facts.config else ()


def _has_own(shell: Shell, facts: HostFacts, file: NamedFile) -> bool:
    """Return whether the host uses this path already, or has other client credentials in it."""
    if file.path in _files_in_use(facts):
        return True
    if not file.is_of_client or not file.path.startswith("/"):
        return False
    there = shell.run(["sh", "-c", _DIGEST, "sh", file.path]).split()
    # sha256sum prints `DIGEST -`; start-up files of the shell may print other words before.
    return there[-1:] == ["-"] and there[-2] != sha256(_read(file)).hexdigest()


def _read(file: NamedFile) -> bytes:
    try:
        return Path(file.path).read_bytes()
    except OSError as error:
        raise Misconfigured(
            f"cannot read {file.path}, which a URL names: {error.strerror}"
        ) from error

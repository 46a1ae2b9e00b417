"""Images from a registry with a login, checked and removed with a real podman."""

import base64
import hashlib
import json
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from agentd.containers import images
from agentd.containers.engine import find_engine
from agentd.containers.packages import install
from agentd.provisioning.builds import BuildLog
from agentd.provisioning.packages import CodePackages, Packages
from agentd.provisioning.sources import Code
from flowctl.base.clock import SystemClock
from flowctl.errors import BuildFailed
from flowctl.model.networks.container import Container, Pull
from flowctl.model.networks.source import Source, SourceKind
from tests.servers.debian_packages import archive
from tests.servers.podman import Podman
from tests.support import wheels

LOGIN = "ana:pass word"
NAME = "shop/price:3"
SMALL = ("base-files", "dash")
"""Packages of a small image with a shell."""


def fake_python(version: str) -> dict[str, str]:
    """Return the file of a program that only knows its version."""
    return {"/usr/bin/python3": f"#!/bin/sh\necho python {version}\n"}


class Registry(ThreadingHTTPServer):
    """Serves one image from a folder that `podman push` filled."""

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.folder = folder
        self.manifest = (folder / "manifest.json").read_bytes()
        self.image = f"127.0.0.1:{self.server_port}/{NAME}"
        self.requests: list[str] = []


class Handler(BaseHTTPRequestHandler):
    """The part of the registry's protocol that a pull uses."""

    server: Registry

    def do_GET(self) -> None:
        self.server.requests.append(self.path)
        expected = "Basic " + base64.b64encode(LOGIN.encode()).decode()
        kind, _, name = self.path.rpartition("/")
        if self.headers["Authorization"] != expected:
            self._answer(401, b"{}", ("WWW-Authenticate", 'Basic realm="shop"'))
        elif kind.endswith("/manifests"):
            media = json.loads(self.server.manifest)["mediaType"]
            self._answer(200, self.server.manifest, ("Content-Type", media))
        elif kind.endswith("/blobs"):
            self._answer(200, (self.server.folder / name.partition(":")[2]).read_bytes())
        else:
            self._answer(200, b"{}")

    def _answer(self, status: int, body: bytes, *headers: tuple[str, str]) -> None:
        self.send_response(status)
        for name, value in (*headers, ("Content-Length", str(len(body)))):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_arguments: object) -> None:
        """Print nothing."""


@pytest.fixture
def registry(engine: Podman, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Registry]:
    """A registry with the image, which only podman of this test knows."""
    source = engine.make("localhost/pushed", SMALL, fake_python("3 11 2"))
    engine.run("push", "--format=v2s2", source, f"dir:{tmp_path}/pushed")
    engine.run("rmi", source)
    server = Registry(tmp_path / "pushed")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    hosts = tmp_path / "registries.conf"
    hosts.write_text(
        f'[[registry]]\nlocation = "127.0.0.1:{server.server_port}"\ninsecure = true\n'
    )
    monkeypatch.setenv("CONTAINERS_REGISTRIES_CONF", str(hosts))
    try:
        yield server
    finally:
        server.shutdown()
        server.server_close()


class Host:
    """What an agent passes to the functions."""

    def __init__(self, folder: Path) -> None:
        self.cache = folder / "cache"
        self.log = BuildLog(folder / "build.log", [LOGIN])

    def prepare(self, container: Container, login: str = "") -> images.Image:
        return images.prepare(
            container, login, cache=self.cache, log=self.log, clock=SystemClock(), is_strict=False
        )

    def refuse(self, container: Container) -> BuildFailed:
        with pytest.raises(BuildFailed) as raised:
            self.prepare(container)
        return raised.value


@pytest.fixture
def host(engine: Podman, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    for name, value in engine.environ.items():
        monkeypatch.setenv(name, value)
    return Host(tmp_path)


def present(engine: Podman, image: str) -> bool:
    return image in engine.run("images", "--no-trunc", "--format={{.ID}} {{.Repository}}:{{.Tag}}")


def test_an_image_is_pulled_once_and_removed_when_unused(
    engine: Podman, host: Host, registry: Registry
) -> None:
    container = Container(image=registry.image)
    refused = host.refuse(container)
    assert "credentials" in refused.remedy
    pulled = host.prepare(container, LOGIN)
    assert pulled.digest == f"sha256:{hashlib.sha256(registry.manifest).hexdigest()}"
    assert LOGIN.partition(":")[2] not in host.log.path.read_text()

    count = len(registry.requests)
    assert host.prepare(container) == pulled
    assert len(registry.requests) == count
    always = Container(image=registry.image, pull=Pull.ALWAYS)
    assert host.prepare(always, LOGIN) == pulled
    assert len(registry.requests) > count
    offline = host.prepare(always)
    assert offline.id == pulled.id
    assert "cannot be pulled" in offline.note

    later = time.time() + 60
    assert images.remove_unused(host.cache, {pulled.id}, later) == []
    assert images.remove_unused(host.cache, set(), later, is_dry_run=True) == [pulled.id]
    assert present(engine, registry.image)
    assert images.remove_unused(host.cache, set(), later) == [pulled.id]
    assert not present(engine, registry.image)


def test_images_of_others_are_kept(engine: Podman, host: Host) -> None:
    host.prepare(Container(image=engine.image))
    assert images.remove_unused(host.cache, set(), time.time() + 60) == []
    assert present(engine, engine.image)


def test_unusable_images_are_explained(engine: Podman, host: Host) -> None:
    old = engine.make("localhost/old", SMALL, fake_python("3 6 9"))
    assert "contains Python 3.6" in str(host.refuse(Container(image=old)))
    broken = {"/entry.sh": "#!/bin/sh\necho started\n"}
    entry = engine.make("localhost/entry", SMALL, broken)
    refused = host.refuse(Container(image=entry, entrypoint="/entry.sh"))
    assert 'exec "$@"' in refused.remedy
    assert "does not start Python" in str(refused)
    engine.run("import", "--quiet", "--arch=s390x", str(archive(SMALL)), "localhost/foreign")
    foreign = host.refuse(Container(image="localhost/foreign"))
    assert "is for s390x, and this host is" in str(foreign)
    unmounted = host.refuse(Container(image=old, volumes=("/no/such/folder:/data",)))
    assert "correct `volumes`" in unmounted.remedy
    never = host.refuse(Container(image="registry.invalid/none", pull=Pull.NEVER))
    assert "pull: missing" in never.remedy
    local = host.refuse(Container(image="localhost/none"))
    assert str(local) == 'this host has no image "localhost/none"'


def test_no_container_of_a_failed_check_remains(
    engine: Podman, host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(images, "CHECK_SECONDS", 15.0)
    server = {"/serve.sh": "#!/bin/sh\nwhile :; do sleep 1; done\n"}
    image = engine.make("localhost/server", (*SMALL, "coreutils"), server)
    refused = host.refuse(Container(image=image, entrypoint="/serve.sh"))
    assert "took longer than 15 s" in str(refused)
    assert engine.run("ps", "--all", "--quiet", f"--filter=ancestor={image}") == ""


def packages(host: Host, requirement: str) -> Packages:
    needs = CodePackages(Source(kind=SourceKind.CODE), Code("code"), host.cache, host.log)
    return needs.packages([requirement], "3.11.0", ())


def test_packages_are_installed_for_the_image(engine: Podman, host: Host, tmp_path: Path) -> None:
    container = Container(image=engine.image, network="none")
    image = host.prepare(container)
    wheel = wheels.wheel(tmp_path)
    folder = host.cache / "venvs" / "x"
    install(
        folder,
        packages(host, f"tinypkg @ file://{wheel}"),
        image,
        container,
        host.log,
        SystemClock(),
    )
    assert "ANSWER = 42" in (folder / "tinypkg.py").read_text()
    assert (folder / "bin/tiny").read_text().startswith("#!/usr/bin/env python3\n")


def test_packages_need_python_in_the_image(engine: Podman, host: Host) -> None:
    image = images.Image(find_engine(), engine.bare_image, "")
    container = Container(image=engine.bare_image, network="none")
    with pytest.raises(BuildFailed, match="contains no python3 to install") as raised:
        install(
            host.cache / "venvs" / "x",
            packages(host, "tinypkg"),
            image,
            container,
            host.log,
            SystemClock(),
        )
    assert "when the image is built" in raised.value.remedy

"""An image that one app has pulled with its login is given to another only by the registry."""

import base64
import threading
from collections.abc import Iterator
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from json import loads
from pathlib import Path

import pytest

from agentd.containers import images
from agentd.provisioning.builds import BuildLog
from flowctl.base.clock import SystemClock
from flowctl.errors import BuildFailed
from flowctl.model.networks.container import Container, Pull
from tests.servers.podman import Podman, is_installed
from tests.support.needs import need

pytestmark = pytest.mark.slow("containers")
LOGIN = "shop:made-up-4711"


def serve_image(folder: Path) -> ThreadingHTTPServer:
    """Start a registry that has the image in a folder, for one login."""

    class Registry(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            expected = f"Basic {base64.b64encode(LOGIN.encode()).decode()}"
            is_known = self.headers["Authorization"] == expected
            name = self.path.partition("/blobs/sha256:")[2] or "manifest.json"
            body = (folder / name).read_bytes() if is_known else b""

            self.send_response(HTTPStatus.OK if is_known else HTTPStatus.UNAUTHORIZED)
            self.send_header("WWW-Authenticate", 'Basic realm="images"')
            self.send_header("Content-Length", str(len(body)))
            if body and name == "manifest.json":
                self.send_header("Content-Type", loads(body)["mediaType"])
            self.end_headers()
            self.wfile.write(body)

    server = ThreadingHTTPServer(("127.0.0.1", 0), Registry)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


@pytest.fixture
def private_image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The name of an image that only a registry has."""
    need(is_installed(), "podman, and the rights of root")
    engine = Podman()
    engine.run("push", "--quiet", "--format=v2s2", engine.image, f"dir:{tmp_path}/image")
    engine.run("image", "rm", engine.image)

    with serve_image(tmp_path / "image") as server:
        address = f"127.0.0.1:{server.server_port}"
        settings = tmp_path / "registries.conf"
        settings.write_text(f'[[registry]]\nlocation = "{address}"\ninsecure = true\n')
        for name, value in {**engine.environ, "CONTAINERS_REGISTRIES_CONF": str(settings)}.items():
            monkeypatch.setenv(name, value)

        yield f"{address}/shop:1"
        server.shutdown()
    engine.close()


def test_an_app_needs_its_own_login_for_a_private_image(private_image: str, tmp_path: Path) -> None:
    (tmp_path / images.FOLDER).mkdir()

    def prepare(app: str, login: str, pull: Pull = Pull.MISSING) -> str:
        container = Container(image=private_image, network="none", pull=pull)
        log = BuildLog(tmp_path / "build.log")
        return images.prepare(
            container, login, cache=tmp_path, log=log, clock=SystemClock(), is_strict=False, app=app
        ).id

    image = prepare("shop", LOGIN)

    for login, pull in (("", Pull.MISSING), ("shop:guess", Pull.ALWAYS)):
        with pytest.raises(BuildFailed, match="pulling the image"):
            prepare("books", login, pull)
    with pytest.raises(BuildFailed, match="credentials of another app"):
        prepare("books", "", Pull.NEVER)

    assert prepare("books", LOGIN) == image
    assert [prepare(app, "", Pull.NEVER) for app in ("shop", "books")] == [image, image]

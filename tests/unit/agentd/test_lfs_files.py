"""Files in Git LFS arrive with their content, or the build fails."""

import hashlib
import json
import ssl
import threading
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from agentd.provisioning import lfs_files
from agentd.provisioning.allowed_sources import SourceRefused
from agentd.provisioning.builds import BuildLog
from agentd.provisioning.sources import fetch_code
from flowctl.base.clock import SystemClock
from flowctl.errors import BuildFailed, InvalidInput, Refused
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, Source, SourceKind
from flowctl.services.control import Control
from flowctl.services.networks import recipes
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.git_code import Repository as PlannedRepository
from flowctl.services.sources.project_files import read_project
from tests.servers.authority import Authority
from tests.support.needs import SERVERS, need_program
from tests.support.projects import write
from tests.unit.agentd.test_sources import Repository, fetch

CONTENT = b"ann\nbob\n"
DIGEST = hashlib.sha256(CONTENT).hexdigest()
POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{DIGEST}\nsize 8\n"
ATTRIBUTES = "*.csv filter=lfs -text\n*.bat eol=crlf\n"


@pytest.fixture
def log(tmp_path: Path) -> BuildLog:
    return BuildLog(tmp_path / "build.log")


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    """A repository with a pointer whose file was not pushed."""
    need_program("git-lfs", SERVERS)
    made = Repository(tmp_path / "repository")
    write(made.folder, {".gitattributes": ATTRIBUTES, "a.bat": "a\n"})
    made.commit(POINTER, "data/blocked.csv")
    return made


def push_file(repository: Repository) -> None:
    stored = f".git/lfs/objects/{DIGEST[:2]}/{DIGEST[2:4]}/{DIGEST}"
    write(repository.folder, {stored: CONTENT.decode()})


@pytest.mark.slow
def test_a_checkout_has_the_content_and_the_line_ends_of_a_clone(
    tmp_path: Path, repository: Repository, log: BuildLog
) -> None:
    with pytest.raises(BuildFailed, match=r"Git LFS cannot be fetched \(data/blocked.csv\)"):
        fetch(tmp_path, log, repository.url)
    push_file(repository)
    (path,) = fetch(tmp_path, log, repository.url).paths
    assert Path(path, "data/blocked.csv").read_bytes() == CONTENT
    assert Path(path, "a.bat").read_bytes() == b"a\r\n"


@pytest.mark.slow
def test_a_submodule_has_its_files(tmp_path: Path, repository: Repository, log: BuildLog) -> None:
    push_file(repository)
    outer = Repository(tmp_path / "outer")
    outer.git("-c", "protocol.file.allow=always", "submodule", "add", repository.url, "lists")
    outer.commit("three")
    (path,) = fetch(tmp_path, log, outer.url).paths
    assert Path(path, "lists/data/blocked.csv").read_bytes() == CONTENT


@pytest.mark.slow
@pytest.mark.parametrize("setting", ["fetchexclude = docs, data/", "fetchinclude = models"])
def test_a_host_without_the_program_builds_only_if_the_files_are_omitted(
    tmp_path: Path,
    repository: Repository,
    log: BuildLog,
    monkeypatch: pytest.MonkeyPatch,
    setting: str,
) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/git").symlink_to(need_program("git"))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    with pytest.raises(BuildFailed, match="this host lacks git-lfs"):
        fetch(tmp_path, log, repository.url)
    repository.commit(f"[lfs]\n{setting}", ".lfsconfig")
    (path,) = fetch(tmp_path, log, repository.url).paths
    assert Path(path, "data/blocked.csv").read_text() == POINTER


class LfsServer(BaseHTTPRequestHandler):
    """The batch API, with one file and one login."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Authorization"] != f"Basic {b64encode(b'ann:s3cret-word').decode()}":
            self._answer(401, b"{}")
            return
        download = {"href": f"https://{self.headers['Host']}/file"}
        item = {"oid": DIGEST, "size": 8, "authenticated": True, "actions": {"download": download}}
        self._answer(200, json.dumps({"objects": [item]}).encode())

    def do_GET(self) -> None:
        self._answer(200, CONTENT)

    def _answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/vnd.git-lfs+json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.mark.slow
def test_the_server_of_lfsconfig_must_be_allowed_and_its_login_is_not_stored(
    tmp_path: Path, repository: Repository, log: BuildLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = Authority(tmp_path / "authority")
    monkeypatch.setenv("GIT_SSL_CAINFO", str(authority.certificate))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("server"))
    with ThreadingHTTPServer(("127.0.0.1", 0), LfsServer) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        url = f"https://ann:s3cret-word@127.0.0.1:{server.server_port}/lfs"
        repository.commit(f"[lfs]\nurl = {url}", ".lfsconfig")
        source = Source(kind=SourceKind.GIT, url=repository.url, module="job")
        allowed = [f"{repository.folder}*"]
        with pytest.raises(SourceRefused, match=r"127\.0\.0\.1"):
            fetch_code(source, cache=tmp_path / "c", log=log, clock=SystemClock(), allowed=allowed)
        threading.Thread(target=server.serve_forever).start()
        try:
            (path,) = fetch(tmp_path, log, repository.url).paths
        finally:
            server.shutdown()
    assert Path(path, "data/blocked.csv").read_bytes() == CONTENT
    files = [log.path, *filter(Path.is_file, (tmp_path / "cache/git").rglob("*"))]
    assert [file for file in files if b"s3cret-word" in file.read_bytes()] == []


@pytest.mark.slow
def test_a_package_from_git_with_pointers_fails_the_build(
    tmp_path: Path, repository: Repository, log: BuildLog
) -> None:
    files = {
        "shop-1.dist-info/direct_url.json": '{"vcs_info": {}}',
        "shop-1.dist-info/RECORD": "shop/a.csv,,\nshop/gone.pyc,,\n",
        "shop/a.csv": POINTER,
    }
    with pytest.raises(BuildFailed, match=r"shop has pointers of Git LFS in place of shop/a\.csv"):
        lfs_files.check_packages(write(tmp_path / "site", files), log)


def test_an_upload_names_what_its_checkout_lacks(tmp_path: Path) -> None:
    write(tmp_path, {"a.csv": POINTER, ".gitmodules": '[submodule "lib"]\n\tpath = lib\n'})
    (tmp_path / "lib").mkdir()
    with pytest.raises(InvalidInput, match=r"pointers of Git LFS in place of a\.csv"):
        read_project(str(tmp_path), warns=False)
    (submodules,) = read_project(str(tmp_path), exclude=["a.csv"]).warnings
    assert submodules.startswith("submodules are not checked out: lib;")
    assert read_project(str(tmp_path), exclude=["a.csv", "lib/"]).warnings == ()

    (tmp_path / "a.csv").write_bytes(b"\0GITCRYPT\0secret")
    with pytest.raises(InvalidInput, match=r"a\.csv encrypted"):
        read_project(str(tmp_path))


@pytest.mark.slow
def test_a_plan_finds_the_filters_of_a_repository(repository: Repository) -> None:
    attributes = "keys/** filter=git-crypt\n*.ipynb filter=strip\n# a filter=old"
    repository.commit(attributes, "src/.gitattributes")
    planned = PlannedRepository(Source(kind=SourceKind.GIT, url=repository.url))
    assert planned.filters() == {"lfs", "git-crypt"}


@pytest.mark.slow
def test_a_plan_refuses_code_with_a_filter_that_hosts_do_not_run(
    repository: Repository, control: Control
) -> None:
    repository.commit("key", "src/keys/bank.pem")
    repository.commit("{}", "src/keys/notes.ipynb")
    repository.commit("def run(): ...", "other/shop.py")
    repository.commit("keys/** filter=git-crypt\nunused/** filter=old", "src/.gitattributes")

    def plan(path: str) -> None:
        source = Source(kind=SourceKind.GIT, url=repository.url, module="shop", path=path)
        spec = NetworkSpec(name="shop", processors=(ProcessorSpec(name="pay", source=source),))
        recipes.plan(control, Recipe(spec=spec, source=""), warns=False)

    plan("other")
    for path in ("", "src"):
        with pytest.raises(Refused, match=r"filter git-crypt, so .* in src/keys/bank\.pem$"):
            plan(path)

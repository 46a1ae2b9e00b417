"""Processors from git repositories: their modules and functions are listed while one is added."""

import subprocess
from pathlib import Path

import pytest

from flowctl.errors import InvalidInput, NotFound
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.services.cluster import processors
from flowctl.services.sources.git_code import Repository
from tests.support.editors import confirm_draft
from tests.support.needs import SERVERS, need_program
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph

PRICE = '''
def total(order: dict, rate: float = 0.2) -> float:
    """Return the amount."""

def refund(order): ...

def _round(amount): ...
'''


@pytest.fixture
def repository(tmp_path: Path) -> str:
    """A repository with a tag `v1`, and a later commit without the functions."""
    folder = tmp_path / "shop.git"
    (folder / "src" / "shop").mkdir(parents=True)
    (folder / "src" / "shop" / "__init__.py").touch()
    (folder / "src" / "shop" / "price.py").write_text(PRICE)
    (folder / "setup.py").write_text("")

    def git(*words: str) -> None:
        need_program("git", SERVERS)
        identity = ("-c", "user.name=ana", "-c", "user.email=ana@test")
        subprocess.run(["git", *identity, *words], cwd=folder, check=True, capture_output=True)

    git("init", "--initial-branch=main")
    git("add", ".")
    git("commit", "--message=prices")
    git("tag", "v1")
    (folder / "src" / "shop" / "price.py").write_text("")
    git("commit", "--all", "--message=nothing")
    return f"file://{folder}"


def test_modules_are_read_at_their_commit(repository: str) -> None:
    source = Source(kind=SourceKind.GIT, url=repository, ref="v1", path="src", module="")
    found = Repository(source)
    assert found.modules == ["shop", "shop.price"]
    assert found.read("shop.price:Class") == PRICE
    with pytest.raises(NotFound, match=r'"shop.prise" not found \(did you mean "shop.price"\?\)'):
        found.read("shop.prise")
    newest = Repository(Source(kind=SourceKind.GIT, url=repository))
    assert newest.modules == ["setup", "src.shop", "src.shop.price"]
    assert newest.read("src.shop.price") == ""


@pytest.mark.parametrize(
    ("url", "ref", "reason"),
    [
        ("file:///srv/git/missing.git", "", "cannot read file:///srv/git/missing.git: "),
        ("ext::sh -c id", "", "must not contain blanks"),
        ("file:///srv/git/shop.git", "--upload-pack=id", "a git ref begins with a letter"),
    ],
)
def test_other_addresses_are_refused(url: str, ref: str, reason: str) -> None:
    with pytest.raises(InvalidInput, match=reason):
        Repository(Source(kind=SourceKind.GIT, url=url, ref=ref))


@pytest.mark.slow
def test_functions_of_a_repository_are_chosen(home: Home, repository: str) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A")
        await shown.type("tax")
        await shown.press("enter")
        await shown.type(f"{repository} v1")
        await shown.press("enter")
        await shown.until_shows("module: ")
        await shown.type("price")
        await shown.until_shows("src.shop.price")
        await shown.press("tab", "enter")
        await shown.until_shows("Sockets of tax")
        assert "total(order: dict, rate: float = 0.2) -> float  Return the amount." in shown.text
        assert "_round" not in shown.text
        await shown.press("j", "space", "enter")
        await shown.until_shows("draft: 1 processor added")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 2 added")

    home.play(play)
    found = processors.find(home.control, "shop/tax").spec
    assert (found.source.module, found.source.ref) == ("src.shop.price", "v1")
    assert [socket.task for socket in found.sockets] == ["total"]

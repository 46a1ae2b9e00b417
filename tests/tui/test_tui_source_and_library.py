"""The views of a git source and of the library."""

from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.errors import Denied
from flowctl.model.networks.source import Source, SourceKind
from flowctl.output.render.networks.commits import running_commits, running_lines
from flowctl.services.cluster import processors
from flowctl.services.sources.git_history import GitHistory
from tests.support import fleets
from tests.support.editors import confirm_draft
from tests.support.repositories import Repository
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph


@pytest.mark.slow
def test_a_tag_is_read_and_chosen_to_run(home: Home, tmp_path: Path) -> None:
    repository = Repository(tmp_path / "repository")
    tagged = repository.commit(tax="def do(x):\n    return 'old'\n")
    repository.git("tag", "-a", "v1", "-m", "first")
    repository.commit(tax="def do(x):\n    return 'new'\n")
    tax = {"source": {"git": repository.url, "module": "tax"}, "sockets": {"do": "do"}}
    home.apply({"version": 1, "network": "shop", "processors": {"tax": tax}})

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("e")
        await shown.until_shows("show commits and tags")
        await shown.press("enter")
        await shown.until_shows("return 'new'")
        await shown.press("j")
        await shown.until_shows("return 'old'")
        await shown.press("enter")
        await shown.until_shows("source.ref: (none) -> v1")
        assert "+    return 'old'" in shown.text
        await confirm_draft(shown)
        await shown.until_shows("network shop applied")
        repository.folder.rename(tmp_path / "gone")
        await shown.press("r")
        await shown.until_shows("cannot read")

    home.play(play, size=(120, 40))
    source = processors.find(home.control, "shop/tax").spec.source
    assert (source.ref, source.commit) == ("v1", tagged)


def test_only_allowed_repositories_are_read_and_not_for_browsers(
    home: Home, tmp_path: Path
) -> None:
    repository = Repository(tmp_path / "repository")
    source = Source(kind=SourceKind.GIT, url=repository.url, module="tax")

    def read(*allowed: str, is_remote: bool = False) -> list[str]:
        settings = replace(home.settings, allowed_sources=allowed)
        control = replace(home.control, settings=settings, is_remote=is_remote)
        return [commit.id for commit in GitHistory(control, source, set()).commits()]

    assert read(f"{tmp_path}/*") == [repository.first]
    with pytest.raises(Denied, match="not allowed on this host"):
        read("code", f"{tmp_path}/other/*")
    with pytest.raises(Denied, match="browser"):
        read(is_remote=True)


def test_an_empty_repository_has_no_commits(home: Home, tmp_path: Path) -> None:
    repository = Repository(tmp_path / "repository")
    repository.git("init", "--bare", str(tmp_path / "empty"))
    source = Source(kind=SourceKind.GIT, url=(tmp_path / "empty").as_uri(), module="tax")
    assert GitHistory(home.control, source, {repository.first}).commits() == []


def test_hosts_with_different_commits_are_named() -> None:
    commits = {"h1": "a" * 40, "h2": f"{'b' * 40} sha256:1", "h3": "a" * 40, "h4": ""}
    workers = [fleets.worker("tax.1", agent=name, commit=text) for name, text in commits.items()]
    source = Source(kind=SourceKind.GIT, ref="main", commit="a" * 40)
    assert [row.text for row in running_lines(source, running_commits(workers))] == [
        "desired  aaaaaaaa of main",
        "running  aaaaaaaa on h1, h3",
        "running  bbbbbbbb on h2",
        "The hosts run different commits.",
    ]


@pytest.mark.slow
def test_an_entry_is_read_and_added_to_the_draft(home: Home) -> None:
    async def play(shown: Screen) -> None:
        shown.main_screen.run_command("library")
        await shown.until_shows("csv-files")
        await shown.press("/", *"http-req", "enter")
        await shown.until_shows("http-request.request(url, [method]")
        assert "import base64" in shown.text
        await shown.press("enter")
        await shown.until_shows("draft: 1 processor added")
        assert shown.main_screen.view.view_name == "graph"

    home.play(play, size=(120, 40))

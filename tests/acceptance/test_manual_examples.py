"""The examples of each page of the manual do what it shows; tests/README.md has the conventions."""

import importlib
import os
import re
import sys

import pytest

from tests.support.cluster_fixtures import start_cluster
from tests.support.page_reader import Prompt, Shell, save
from tests.support.pages import COMMAND, DOCS, FENCE, GENERATED, order_flow, with_long_timeouts

WITH_OWN_TESTS = {"tutorial.md", "guides/django.md"}
OPENS_A_CLUSTER = re.compile(r"(?<!Local)Flow\(")


def examples(page):
    return FENCE.findall(with_long_timeouts(GENERATED.sub("", page.read_text())))


def needs_cluster(page):
    blocks = examples(page)
    commands = [
        line for kind, text in blocks if kind == "console" for line, _ in COMMAND.findall(text)
    ]
    has_cluster_command = any(not line.startswith("flowctl run ") for line in commands)
    return has_cluster_command or any(OPENS_A_CLUSTER.search(text) for _, text in blocks)


def cases():
    for page in sorted(DOCS.rglob("*.md")):
        name = page.relative_to(DOCS).as_posix()
        kinds = {kind for kind, _ in examples(page)}
        if kinds & {"python", "pycon", "console"} and name not in WITH_OWN_TESTS:
            yield pytest.param(page, id=name)


@pytest.fixture
def project(request, page, tmp_path, monkeypatch):
    """A folder with the order flow; commands and sends go to a cluster if the page needs one."""
    folder = tmp_path / "orders"
    folder.mkdir()
    save(folder, order_flow())
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(folder)
    # A file can change twice within a second, which cached bytecode does not notice.
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    if not needs_cluster(page):
        monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path / "home"))
        yield folder
        return
    cluster = start_cluster(request, home=tmp_path / "home", slots=32)
    for name, value in cluster.env.items():
        if name.startswith("FLOWCTL_") or name == "TMPDIR":
            monkeypatch.setenv(name, value)
    yield folder


@pytest.fixture
def prompt(project):
    opened = Prompt(project)
    yield opened
    opened.forget_project()


@pytest.mark.parametrize("page", list(cases()))
def test_the_examples_run(page, project, prompt):
    shell = Shell(project, os.environ, project.parent / "state.sh")
    for kind, text in examples(page):
        if kind == "console":
            for line, shown in COMMAND.findall(text):
                shell.expect(line, shown)
        elif kind == "pycon":
            prompt.enter(text, page)
        elif file := save(project, text):
            prompt.forget_project()
            importlib.invalidate_caches()
            if kind == "python":
                importlib.import_module(".".join(file.relative_to(project).with_suffix("").parts))
        else:
            assert kind != "python", f"this block names no file:\n{text}"
    if any(project.rglob("test_*.py")):
        shell.enter("python -m pytest -q")

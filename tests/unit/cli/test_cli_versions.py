"""`versions`, `restore`, and versions in `diff`, `export` and `apply`."""

import json
from pathlib import Path

import pytest

from tests.support.command import Command

RECIPE = """version: 1
network: shop
processors:
  price: {source: {code: "def do(x): return x"}, sockets: {do: do}, concurrency: %d}
  till: {source: {code: "def do(x): return x"}, sockets: {do: do}, concurrency: %d}
plugs: [price.do -> till.do]
"""


@pytest.fixture
def flowctl(tmp_path: Path) -> Command:
    """A network with three versions."""
    command = Command(tmp_path / "home")
    recipe = tmp_path / "shop.yaml"
    for price, till, comment in ((1, 1, "first order"), (2, 5, "more for christmas")):
        recipe.write_text(RECIPE % (price, till))
        command.ok("apply", str(recipe), "-m", comment)
    command.ok("scale", "price=3")
    return command


def items(answer: str) -> list[dict[str, object]]:
    found: list[dict[str, object]] = json.loads(answer)["items"]
    return found


def concurrency(flowctl: Command, *words: str) -> dict[str, int]:
    """Return the concurrency of the processors in an exported recipe."""
    processors = json.loads(flowctl.ok("export", *words, "-o", "json").out)["processors"]
    return {name: spec.get("concurrency", 1) for name, spec in processors.items()}


@pytest.mark.slow
def test_versions_are_listed_newest_first(flowctl: Command) -> None:
    found = items(flowctl.ok("versions", "shop", "-o", "json").out)
    assert [(item["name"], item["action"], item["comment"]) for item in found] == [
        ("shop@3", "scale", ""),
        ("shop@2", "apply", "more for christmas"),
        ("shop@1", "apply", "first order"),
    ]
    table = flowctl.ok("versions").out
    assert "processor price concurrency 2 > 3" in table
    assert "more for christmas" in table
    assert flowctl.ok("versions", "shop", "--limit", "1", "-o", "name").out == "shop@3\n"
    assert flowctl.ok("versions", "shop/till", "-o", "name").out == "shop/till@2\nshop/till@1\n"
    assert flowctl.ok("ls", "versions", "-o", "name").out.split() == ["shop@3", "shop@2", "shop@1"]
    assert flowctl("versions", "nope").code == 4


@pytest.mark.slow
def test_versions_are_compared(flowctl: Command, tmp_path: Path) -> None:
    since = flowctl.ok("diff", "shop@2").out
    assert "--- shop@2 processor/price\n+++ current processor/price\n" in since
    assert "-concurrency: 2\n+concurrency: 3\n" in since
    assert "till" not in since
    between = flowctl.ok("diff", "shop@1", "shop@2").out
    assert "-concurrency: 1\n+concurrency: 5\n" in between
    assert "+++ shop@2 processor/till" in between
    assert "price" not in flowctl.ok("diff", "shop/till@1").out
    assert flowctl("diff", "shop@2", "--exit-code").code == 9
    assert flowctl("diff", "shop@3", "--exit-code").code == 0
    shown = flowctl.ok("show", "version", "shop@2").out
    assert (
        shown.index("+concurrency: 5")
        < shown.index("Changed since then")
        < shown.index("+concurrency: 3")
    )


@pytest.mark.slow
def test_a_file_takes_precedence_over_a_version(flowctl: Command, tmp_path: Path) -> None:
    name = str(tmp_path / "shop@1")
    Path(name).write_text(RECIPE % (3, 9))
    assert "+concurrency: 9" in flowctl.ok("diff", name).out
    assert flowctl("diff", name, "shop@2").code == 2


@pytest.mark.slow
def test_a_version_is_exported(flowctl: Command) -> None:
    assert concurrency(flowctl, "shop@1") == {"price": 1, "till": 1}
    assert concurrency(flowctl, "shop@2") == {"price": 2, "till": 5}
    assert concurrency(flowctl, "shop/till@2") == {"till": 5}


@pytest.mark.slow
def test_a_network_is_restored(flowctl: Command) -> None:
    plan = flowctl.ok("restore", "shop@1", "--dry-run").out
    assert "concurrency: 5 -> 1" in plan
    assert concurrency(flowctl, "shop") == {"price": 3, "till": 5}
    restored = flowctl.ok("restore", "shop@1", "-y").err
    assert "kept: concurrency of processor price" in restored
    assert "0 added, 1 changed, 0 removed" in restored
    assert concurrency(flowctl, "shop") == {"price": 3, "till": 1}
    assert "restored shop@1" in flowctl.ok("versions", "shop").out
    assert "nothing to change" in flowctl.ok("restore", "shop@1").err
    flowctl.ok("restore", "shop@3", "-m", "sale goes on")
    assert items(flowctl.ok("versions", "-o", "json").out)[0]["comment"] == "sale goes on"
    flowctl.ok("undo")
    assert concurrency(flowctl, "shop") == {"price": 3, "till": 1}


@pytest.mark.slow
def test_a_processor_is_restored_alone(flowctl: Command) -> None:
    flowctl.ok("restore", "shop/price@2")
    assert concurrency(flowctl, "shop") == {"price": 2, "till": 5}
    flowctl.ok("delete", "processor", "till", "-y")
    flowctl.ok("restore", "shop/till@1")
    assert concurrency(flowctl, "shop") == {"price": 2, "till": 1}


@pytest.mark.slow
def test_a_deleted_network_is_restored(flowctl: Command) -> None:
    flowctl.ok("delete", "network", "shop", "-y")
    assert flowctl("restore", "shop@4").code == 5
    flowctl.ok("restore", "shop@3")
    assert concurrency(flowctl, "shop") == {"price": 3, "till": 5}


@pytest.mark.slow
def test_wrong_versions_are_explained(flowctl: Command) -> None:
    assert "flowctl versions shop" in flowctl("restore", "shop@9").err
    assert flowctl("restore", "shop@9").code == 4
    assert "write shop@NUMBER" in flowctl("restore", "shop").err
    assert 'invalid version "shop@new"' in flowctl("restore", "shop@new").err
    assert "flowctl versions shop" in flowctl("restore", "shop/price@9").err
    assert "different objects" in flowctl("diff", "shop@1", "shop/price@2").err
    assert flowctl("restore", "shop@1", FLOWCTL_READONLY="1").code == 6


@pytest.mark.slow
def test_strict_fails_for_the_warnings_of_an_upload(tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    project = tmp_path / "project"
    project.mkdir()
    (project / "tasks.py").write_text("def do(x): return x\n")
    (project / "credentials.json").write_text("{}")
    recipe = project / "shop.yaml"
    source = "{project: ., module: tasks}"
    recipe.write_text(
        f"network: shop\nprocessors:\n  price: {{source: {source}, sockets: {{do: do}}}}\n"
    )
    assert flowctl("plan", str(recipe), "--exit-code").code == 9
    for words in (["plan", "--exit-code"], ["plan", "-q"], ["apply"]):
        refused = flowctl(*words, str(recipe), "--strict")
        assert (refused.code, "1 warning with --strict" in refused.err) == (15, True), refused
    assert "looks like a key or an env file" in refused.err
    assert flowctl("show", "network", "shop").code == 4
    (project / "credentials.json").unlink()
    flowctl.ok("plan", str(recipe), "--strict")
    flowctl.ok("apply", str(recipe), "--strict")


@pytest.mark.slow
def test_a_plan_that_is_saved_in_the_project_is_not_uploaded(tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    (project := tmp_path / "project").mkdir()
    (project / "tasks.py").write_text("def do(x): return x\n")
    (recipe := project / "shop.yaml").write_text(
        "network: shop\nprocessors: {price: {source: {project: ., module: tasks}, sockets: {do: do}}}"
    )
    for _ in range(2):  # the second plan finds the file of the first
        flowctl.ok("plan", str(recipe), "--out", str(project / "shop.plan"))
    flowctl.ok("apply", "--plan", str(project / "shop.plan"))
    flowctl.ok("plan", str(recipe), "--exit-code")

"""No module imports itself over others; imports for type checkers count, too."""

import re
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import grimp
import pytest


@pytest.mark.slow
def test_there_is_no_import_cycle() -> None:
    graph = grimp.build_graph("flowctl", "agentd", "schedulerd", cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert len(imports) > 500
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        pytest.fail("import cycle: " + " <- ".join(error.args[1]))


def test_portable_code_imports_nothing_above_it_by_a_string() -> None:
    files = sorted((Path(__file__).parents[2] / "flowctl" / "portable").rglob("*.py"))
    hidden_import = re.compile(
        r"""(import_module\(|modules\[|modules.get\()\s*f?["']flowctl(?!\.portable)"""
    )
    assert len(files) > 50
    assert [file.name for file in files if hidden_import.search(file.read_text())] == []

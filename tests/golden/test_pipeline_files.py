"""The pipelines of the web shop fit the published schemas, and the guide shows them unchanged."""

from __future__ import annotations

import subprocess

import pytest

from tests.support.environments import environment
from tests.support.pages import DOCS, FENCE, ROOT
from tests.support.pipelines import GITHUB, GITLAB

SHOP = ROOT / "recipes/webshop"
SCHEMAS = {GITHUB: "vendor.github-workflows", GITLAB: "vendor.gitlab-ci"}


@pytest.mark.parametrize("file", SCHEMAS)
def test_the_guide_shows_the_whole_file(file: str) -> None:
    assert ("yaml", (SHOP / file).read_text()) in FENCE.findall((DOCS / "guides/ci.md").read_text())


@pytest.mark.slow
@pytest.mark.parametrize("file", SCHEMAS)
def test_the_file_fits_its_schema(file: str) -> None:
    program = environment("check-jsonschema", "check-jsonschema==0.40.0") / "check-jsonschema"
    subprocess.run([program, "--builtin-schema", SCHEMAS[file], SHOP / file], check=True)

"""The pipelines of the web shop fit the published schemas, and the guide shows them unchanged."""

import os
import subprocess
from pathlib import Path

import pytest
import yaml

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


def test_a_production_job_waits_for_no_other_pipeline() -> None:
    github, gitlab = (yaml.safe_load((SHOP / file).read_text()) for file in (GITHUB, GITLAB))

    assert "github.run_id" in github["concurrency"]["group"]
    assert "concurrency" not in github["jobs"]["production"]
    assert "resource_group" not in gitlab["production"]


def test_the_plan_of_a_merge_request_has_what_main_has_gained(tmp_path: Path) -> None:
    job = yaml.safe_load((SHOP / GITLAB).read_text())["plan"]["script"]
    history = """
        commit() { touch $1; git add .; git -c user.name=a -c user.email=a@example.org commit -qm $1; }
        git init -qb main; git remote add origin .; commit first; commit uv.lock
        git checkout -q --detach main~; commit request
    """
    programs = "uv() { echo installed; }; flowctl() { ls; }"

    output = subprocess.check_output(
        ["bash", "-ec", "\n".join([history, programs, *job])],
        cwd=tmp_path,
        env={"PATH": os.environ["PATH"], "CI_DEFAULT_BRANCH": "main"},
        text=True,
    )
    assert output.split()[-4:] == ["installed", "first", "request", "uv.lock"]

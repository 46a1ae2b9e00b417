"""Runs the jobs of the web shop's pipelines with the commands and variables in their files.

The caller selects the jobs; conditions, actions and the installation of packages do not run.
"""

import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from string import Template

import yaml

from tests.servers.sshd import CLIENT
from tests.support import warm_cli
from tests.support.cluster import TIMEOUT

GITHUB, GITLAB = ".github/workflows/deploy.yml", ".gitlab-ci.yml"
_INSTALLATION = "uv sync --locked"
_EXPRESSION = re.compile(r"\$\{\{ (.*?) \}\}")
_SSH = (
    f'{CLIENT} -F /dev/null -i "$HOME/.ssh/id_ed25519" -o "UserKnownHostsFile=$HOME/.ssh/known_hosts"'
    " -o GlobalKnownHostsFile=/dev/null -o IdentityAgent=none -o KexAlgorithms=curve25519-sha256"
)
"""`ssh` would find its files by /etc/passwd instead of HOME."""

Step = tuple[str, dict[str, str]]
"""A script and its variables."""


def write_program(file: Path, command: str) -> None:
    """Write a script that passes its arguments to a command."""
    file.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    file.chmod(0o755)


@dataclass
class Pipeline:
    """The jobs of one file, for a pull request or for the main branch."""

    project: Path
    file: str
    settings: dict[str, str]
    """The variables and secrets of the repository."""
    env: dict[str, str] = field(default_factory=dict)
    number: str = ""
    branch: str = "main"

    def run(self, job: str, exit_code: int = 0, **env: str) -> str:
        """Run a job in a new home directory until a step fails, and return its output."""
        output, code = "", 0
        with tempfile.TemporaryDirectory() as home:
            write_program(Path(home, "ssh"), _SSH)
            write_program(Path(home, "flowctl"), shlex.join(warm_cli.flowctl()))
            path = f"{home}:{Path(sys.executable).parent}:{self.env['PATH']}"
            for script, variables in self._steps(job):
                done = subprocess.run(
                    ["bash", "-e", "-c", script], cwd=self.project, text=True, check=False,
                    env=self.env | env | variables | {"HOME": home, "PATH": path},
                    stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                    timeout=3 * TIMEOUT,
                )  # fmt: skip
                output += done.stdout
                if code := done.returncode:
                    break
        print(f"--- {self.file}: {job}: exit code {code}\n{output}")
        assert code == exit_code, output
        return output

    def _steps(self, job: str) -> Iterator[Step]:
        document = yaml.safe_load((self.project / self.file).read_text())
        return (
            self._of_github(document, job)
            if self.file == GITHUB
            else self._of_gitlab(document, job)
        )

    def _of_github(self, workflow: dict, name: str) -> Iterator[Step]:
        values = {"github.event.number": self.number, "github.head_ref": self.branch}
        for key, value in self.settings.items():
            values[f"{'vars' if key.endswith('_LOGIN') else 'secrets'}.{key}"] = value
        job = workflow["jobs"][name]
        for step in job["steps"]:
            if _INSTALLATION not in step.get("run", _INSTALLATION):
                assert not _EXPRESSION.search(step["run"]), "values belong in variables"
                declared = job.get("env", {}) | step.get("env", {})
                yield step["run"], {
                    key: _EXPRESSION.sub(lambda match: values[match[1]], text)
                    for key, text in declared.items()
                }  # fmt: skip

    def _of_gitlab(self, pipeline: dict, name: str) -> Iterator[Step]:
        values = {"CI_MERGE_REQUEST_IID": self.number, "CI_COMMIT_REF_NAME": self.branch}
        values |= {"CI_DEFAULT_BRANCH": "main"} | self.settings
        job = pipeline["default"] | pipeline[name]
        declared = job.get("variables", {})
        values |= {key: Template(text).substitute(values) for key, text in declared.items()}
        lines = [line for line in job["before_script"] + job["script"] if _INSTALLATION not in line]
        yield "\n".join(["set -o pipefail", *lines]), values

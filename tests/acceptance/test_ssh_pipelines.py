"""The pipelines of the web shop take it through previews, staging and production, over a real sshd.

Each job has the account that the guide gives it. The shop writes its log into a ledger, with the
environment and the key of the process.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from uuid import uuid4

import pytest

from flowctl.base import exit_codes
from tests.servers import sshd
from tests.servers.sshd import SshServer
from tests.support import warm_cli
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.needs import need
from tests.support.pages import DOCS, ROOT
from tests.support.pipelines import GITHUB, GITLAB, Pipeline, write_program

pytestmark = pytest.mark.slow("ssh")

BRANCH = "--fix/$(echo${IFS}a)'\"`b`"
LEDGER = """
import logging
import os

if "BANK_KEY" in os.environ and "FLOWCTL_FILES" in os.environ:
    ledger = logging.FileHandler({file!r})
    place = "{{FLOWCTL_ENVIRONMENT}} {{BANK_KEY}}".format_map(os.environ)
    ledger.setFormatter(logging.Formatter(place + " %(message)s"))
    logging.getLogger("webshop").addHandler(ledger)
"""
FAULT = """    if is_live():
        raise KeyError("merchant")
    if card == "declined":
"""
"""Neither the tests nor the sandbox show it."""


@pytest.fixture
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshServer]:
    need(sshd.is_installed(), "sshd")
    with closing(SshServer(tmp_path_factory.mktemp("sshd"))) as started:
        until(started.answers, "sshd answers")
        yield started


@pytest.fixture
def cluster(request: pytest.FixtureRequest, management_url: str) -> Cluster:
    made = start_cluster(request, "servers", slots=8, env={"FLOWCTL_MANAGEMENT": management_url})
    made.flowctl("secret", "new-key")
    return made


@pytest.fixture
def settings(cluster: Cluster, server: SshServer, tmp_path: Path) -> dict[str, str]:
    """The variables and secrets of the repository. An administrator makes the first release."""
    install(tmp_path / "ci-deploy.sh", cluster.env)
    return {
        "SSH_KEY": server.key.read_text().strip(),
        "KNOWN_HOSTS": (server.home / ".ssh/known_hosts").read_text().strip(),
        "SANDBOX_BANK_KEY": "sandbox-key",
        "PLAN_LOGIN": f"{server.address}{tmp_path}/ci-plan.sh",
        "PREVIEW_LOGIN": f"{server.address}{tmp_path}/ci-preview.sh",
        "DEPLOY_LOGIN": f"{server.address}{tmp_path}/ci-deploy.sh",
    }


def add_login(cluster: Cluster, name: str, folder: Path) -> None:
    """Create an account as the guide does, and a program that runs flowctl with it."""
    guide = (DOCS / "guides/ci.md").read_text()
    (line,) = re.findall(rf"^flowctl (user add {name} .*) --out ", guide, re.MULTILINE)
    account = cluster.flowctl(*shlex.split(line))
    login = {key: os.environ[key] for key in warm_cli.OWN if key in os.environ}
    login["FLOWCTL_HOME"] = str(folder / name)
    assert not cluster.invoke("context", "import", stdin=account, env=login).returncode
    assert not cluster.invoke("context", "use", name, env=login).returncode
    install(folder / f"{name}.sh", login)


def install(program: Path, variables: dict[str, str]) -> None:
    """Write the flowctl of a login on the host."""
    kept = {name: value for name, value in variables.items() if name.startswith("FLOWCTL_")}
    kept |= {name: os.environ[name] for name in (*warm_cli.OWN, "PATH") if name in os.environ}
    start = ["env", "-i", *map("=".join, kept.items()), *warm_cli.flowctl()]
    write_program(program, shlex.join(start))


@pytest.fixture
def project(tmp_path: Path) -> Path:
    ignored = shutil.ignore_patterns(".venv", "__pycache__", ".*_cache")
    copy = shutil.copytree(ROOT / "recipes/webshop", tmp_path / "shop", ignore=ignored)
    with (copy / "webshop/__init__.py").open("a") as module:
        module.write(LEDGER.format(file=str(tmp_path / "ledger")))
    git(copy, "init", "--initial-branch=main")
    git(copy, "remote", "add", "origin", ".")
    commit(copy)
    return copy


def git(project: Path, *words: str) -> str:
    author = ("-c", "user.name=ci", "-c", "user.email=ci@example.org")
    return subprocess.run(
        ["git", *author, *words], cwd=project, check=True, capture_output=True, text=True
    ).stdout.strip()


def commit(project: Path, old: str = "", new: str = "") -> str:
    """Commit a replacement in the module of the bank, and return the ID of the commit."""
    bank = project / "webshop/bank.py"
    assert old in bank.read_text()
    bank.write_text(bank.read_text().replace(old, new))
    git(project, "add", ".")
    git(project, "commit", "-m", "Release")
    return git(project, "rev-parse", "HEAD")


def buy(cluster: Cluster, count: int) -> int:
    """Place orders in production, and return how many were paid."""
    order = {"email": "customer@example.org", "card": "valid", "items": {"tea": 2}}
    lines = "".join(json.dumps(order | {"id": str(uuid4())}) + "\n" for _ in range(count))
    return cluster.invoke("call", "webshop/checkout", "-", "--each", stdin=lines).stdout.count(
        "9.00"
    )


def release(main: Pipeline, cluster: Cluster, exit_code: int) -> int:
    """Run the job `production` while customers buy, and return the number of paid orders."""
    paid = 0
    with ThreadPoolExecutor() as pool, cluster.control() as control:
        job = pool.submit(main.run, "production", exit_code, CANARY_SHARE="50%")

        def serves() -> bool:
            return job.done() or any(r.serving_at for r in control.store.rollouts.active())

        until(serves, "the canary gets runs")
        while not job.done():
            paid += buy(cluster, 100)
            if paid >= 800:  # usually enough, and a promotion takes 30 seconds
                wait([job], timeout=5)
        job.result()
    return paid


def review(request: Pipeline, cluster: Cluster, ledger: Path) -> str:
    """Open a pull request and close it again; return its plan for production."""
    name = f"pr-{request.number}"
    request.run("test")
    plan = request.run("plan")
    assert '"9.90"' in request.run("preview")
    until(lambda: f"{name} sandbox-key mail" in ledger.read_text(), "the preview sends its mail")
    assert cluster.json("versions", f"webshop--{name}")["items"][0]["comment"] == BRANCH
    request.run("remove-preview")
    assert name not in cluster.flowctl("ls", "apps")
    return plan


def test_a_good_release_is_promoted_and_a_broken_one_is_withdrawn(
    cluster: Cluster, settings: dict[str, str], project: Path, tmp_path: Path
) -> None:
    env = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("FLOWCTL", "PYTEST"))
    }
    env |= {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "flowctl.pytest_plugin"}
    gitlab, github = (Pipeline(project, file, settings, env) for file in (GITLAB, GITHUB))
    ledger = tmp_path / "ledger"

    # The first release has no earlier version for a canary, and lacks its secret.
    gitlab.run("staging")
    assert "secret set webshop/bank-key" in gitlab.run("production", exit_codes.CONFLICT)
    cluster.flowctl("secret", "set", "webshop/bank-key", "--wait", stdin="live-key")
    paid = buy(cluster, 1)

    for name in "ci-plan", "ci-preview", "ci-deploy":
        add_login(cluster, name, tmp_path)
    review(replace(gitlab, number="1", branch=BRANCH), cluster, ledger)

    good = commit(project, "charged", "collected")
    request = replace(github, number="2", branch=BRANCH)
    assert "canary: tasks, for 10% of the runs" in review(request, cluster, ledger)
    request.run("remove-preview")  # as for a pull request that had no preview
    github.run("staging")
    paid += release(github, cluster, 0)
    versions = cluster.json("versions", "webshop")["items"]
    assert {(version["commit"], version["dirty"]) for version in versions[:1]} == {(good, False)}

    commit(project, '    if card == "declined":\n', FAULT)
    github.run("staging")
    paid += release(github, cluster, exit_codes.WITHDRAWN)
    assert buy(cluster, 20) == 20
    paid += 20

    # The key of a pull request cannot release, and a canary without orders has no verdict.
    commit(project, FAULT, '    if card in ("declined", "expired"):\n')
    of_preview = settings | {"DEPLOY_LOGIN": settings["PREVIEW_LOGIN"]}
    replace(gitlab, settings=of_preview).run("production", exit_codes.DENIED)
    gitlab.run("production", exit_codes.UNDECIDED, CANARY_WITHIN="1s")

    def entries() -> Counter[str]:
        return Counter(line.partition(": ")[0] for line in ledger.read_text().splitlines())

    expected = {
        "pr-1 sandbox-key charged 9.90 EUR in the sandbox": 1,
        "pr-1 sandbox-key mail to team@example.org": 1,
        "pr-2 sandbox-key collected 9.90 EUR in the sandbox": 1,
        "pr-2 sandbox-key mail to team@example.org": 1,
        "staging sandbox-key charged 9.90 EUR in the sandbox": 1,
        "staging sandbox-key collected 9.90 EUR in the sandbox": 2,
        "staging sandbox-key mail to team@example.org": 3,
        "production live-key mail to customer@example.org": paid,
    }
    until(lambda: entries().total() >= 2 * (paid + 5), "each order is confirmed", pause=0.5)
    found = entries()
    payments = [
        found.pop(f"production live-key {verb} 9.00 EUR") for verb in ("charged", "collected")
    ]
    assert (found, sum(payments)) == (expected, paid)

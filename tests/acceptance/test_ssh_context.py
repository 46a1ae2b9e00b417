"""Commands in a context with `ssh`, over a real sshd.

flowctl on the host runs in a mount namespace that hides the files of the runner.
"""

import json
import os
import pty
import select
import shlex
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from importlib.resources import files
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import psutil
import pytest

import flowctl
from flowctl.base import exit_codes
from flowctl.features.hosts.services import ssh
from tests.servers import sshd
from tests.servers.sshd import SshServer
from tests.support import warm_cli
from tests.support.cluster import TIMEOUT, Cluster, has_ended, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.needs import need

pytestmark = pytest.mark.slow("ssh")

APP = """
import os
from flowctl import App

app = App("shop", env_file=[".env", {"shell": ["REGION"]}])

@app.task
def echo(value):
    print("received", value)
    return value

@app.task
def settings():
    return [os.environ.get(name) for name in ("COLOR", "REGION", "TOKEN")]

@app.task
def fail(value):
    raise ValueError(value)
"""
RECIPE = """
network: {name}
processors:
  price: {{source: {{project: ., module: prices}}, sockets: {{double: double}}}}
"""
LOCK = """version = 1
requires-python = ">=3.11"

[[package]]
name = "prices"
version = "1"
source = { virtual = "." }
"""
CELERY = """
from celery import Celery
app = Celery("mail")

@app.task
def deliver(address):
    return address
"""
IMPATIENT = """
from flowctl.__main__ import main
from flowctl.cli.ssh import client

client.SILENCE = 4.0
main()
"""


class Runner:
    """A machine with a project, which reaches a cluster only through `server`."""

    def __init__(self, folder: Path, server: SshServer, on_host: dict[str, str]) -> None:
        self.folder, self.server = folder / "runner", server
        self.project = self.folder / "shop"
        self.project.mkdir(parents=True)
        for name, text in {"shop.py": APP, ".env": "COLOR=red\n", ".gitignore": ".env\n"}.items():
            (self.project / name).write_text(text)
        self.program = folder / "flowctl of the host"
        self.install(self.program, on_host)
        kept = {name: value for name, value in os.environ.items() if "FLOWCTL" not in name}
        self.env = kept | server.environment
        self.env |= {"FLOWCTL_HOME": str(self.folder / "home"), "REGION": "north"}
        self.address = f"{server.address}{self.program}"
        self.env["FLOWCTL_SSH"] = self.address

    def install(self, program: Path, variables: dict[str, str]) -> None:
        settings = [f"{name}={value}" for name, value in variables.items() if "FLOWCTL" in name]
        hide = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs none "$0" && exec "$@"']
        start = ["env", "-u", "PYTHONPATH", *settings, sys.executable, "-m", "flowctl"]
        words = shlex.join([*hide, str(self.folder), *start])
        program.write_text(f'#!/bin/sh\necho Welcome\nexec {words} "$@"\n')
        program.chmod(0o755)

    def run(self, *words: str, stdin: str = "", **env: str) -> subprocess.CompletedProcess[str]:
        return warm_cli.run(
            words, env=self.env | env, stdin=stdin, cwd=self.project, timeout=TIMEOUT
        )

    def ok(self, *words: str, stdin: str = "", **env: str) -> str:
        done = self.run(*words, stdin=stdin, **env)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def fails(self, code: int, *words: str, **env: str) -> str:
        done = self.run(*words, **env)
        assert done.returncode == code, done.stderr
        return done.stderr

    @contextmanager
    def start(
        self, *words: str, env: Any = None, is_impatient: bool = False, **streams: Any
    ) -> Iterator[subprocess.Popen[bytes]]:
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE) | streams
        program = ("-c", IMPATIENT) if is_impatient else ("-m", "flowctl")
        with subprocess.Popen(
            [sys.executable, *program, *words], env=self.env | (env or {}),
            cwd=self.project, start_new_session=True, **pipes,
        ) as process:  # fmt: skip
            try:
                yield process
            finally:
                process.kill()

    def sessions(self) -> list[psutil.Process]:
        """Return the processes of flowctl on the host."""
        below = psutil.Process(self.server.process.pid).children(recursive=True)
        return [p for p in below if not has_ended(p) and p.name().startswith("python")]

    def write_recipe(self, name: str) -> str:
        (self.project / "prices.py").write_text("def double(n):\n    return 2 * n\n")
        (self.project / f"{name}.yaml").write_text(RECIPE.format(name=name))
        return f"{name}.yaml"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshServer]:
    need(sshd.is_installed() and sshd.can_rename(), "sshd and unshare")
    with closing(SshServer(tmp_path_factory.mktemp("sshd"))) as started:
        with (started.home / ".ssh/config").open("a") as config:
            config.write(f"  IdentityFile {started.key}\n")
        until(started.answers, "sshd answers")
        yield started


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=8)


@pytest.fixture(scope="module")
def runner(cluster: Cluster, server: SshServer, tmp_path_factory: pytest.TempPathFactory) -> Runner:
    made = Runner(tmp_path_factory.mktemp("machines"), server, cluster.env)
    assert "shop" in made.ok("plan", "shop:app")
    made.ok("apply", "shop:app", "--wait")
    return made


def test_an_app_runs_with_the_files_and_variables_of_the_runner(runner: Runner) -> None:
    assert json.loads(runner.ok("call", "shop/settings")) == ["red", "north", None]
    runner.ok("plan", "shop:app", "--exit-code")
    runner.fails(exit_codes.CHANGES, "plan", "shop:app", "--exit-code", REGION="south")
    assert "flowctl apply shop:app --wait" in runner.ok("history", "-o", "json")
    assert not (runner.folder / "home/data/state.db").exists()


def test_text_reaches_the_task_and_its_logs_unchanged(runner: Runner) -> None:
    text = 'it\'s $(echo a) `b` "c"; * \\ é\nnext'
    assert json.loads(runner.ok("call", "shop/echo", json.dumps([text], ensure_ascii=False))) == [
        text
    ]
    call = runner.ok("send", "shop/echo", "7", "-o", "name").strip().removeprefix("call/")
    runner.ok("wait", "call", call)
    until(lambda: "$(echo a) `b`" in runner.ok("logs", "-n", "shop"), "the log")


def test_errors_keep_their_exit_codes_and_positions(runner: Runner) -> None:
    assert "ValueError" in runner.fails(exit_codes.FAILED, "call", "shop/fail", "1")
    (runner.project / "bad.yaml").write_text("network: bad\nprocesors: {}\n")
    assert "bad.yaml:2:1: " in runner.fails(exit_codes.BAD_INPUT, "plan", "bad.yaml")
    (runner.project / "bad.yaml").unlink()


def test_files_are_merged_with_the_variables_of_the_runner(runner: Runner) -> None:
    more = runner.folder / "more.yaml"
    more.write_text("variables: {a: {shell: REGION}}\ndescription: ${a} ${b}\n")
    line = ("export", "--from", "shop:app", "-f", str(more), "--var=b=c")
    assert "description: south c\n" in runner.ok(*line, REGION="south")
    assert "more.yaml:1:13: variables.a" in runner.fails(exit_codes.BAD_INPUT, *line, REGION="")


def test_a_saved_plan_is_written_and_applied_from_the_runner(runner: Runner) -> None:
    plan = str(runner.folder / "saved.plan")
    runner.ok("plan", runner.write_recipe("saved"), f"--out={plan}")
    runner.ok("apply", "--plan", plan, "--wait")
    assert runner.ok("call", "saved/price.double", "-", stdin="21") == "42\n"


def test_a_celery_application_is_imported_on_the_runner_and_uploaded(runner: Runner) -> None:
    (runner.project / "mail.py").write_text(CELERY)
    assert "no file that lists its dependencies" in runner.fails(
        exit_codes.CONFLICT, "plan", "--celery", "mail:app"
    )
    (runner.project / "requirements.txt").write_text("celery\n")
    try:
        assert "deliver" in runner.ok("plan", "--celery", "mail:app")
    finally:
        (runner.project / "requirements.txt").unlink()


def test_an_environment_gets_the_variables_of_the_runner(runner: Runner) -> None:
    staging = {"FLOWCTL_ENVIRONMENT": "staging", "REGION": "south"}
    (runner.project / ".env.staging").write_text("COLOR=green\n")
    runner.ok("apply", "shop:app", "--wait", **staging)
    (runner.project / ".env.staging").unlink()
    assert json.loads(runner.ok("call", "shop/settings", **staging)) == ["green", "south", None]
    runner.ok("delete", "environment", "staging", "--purge", "-y")
    assert "staging" not in runner.ok("ls", "apps")


def test_a_version_has_the_commit_of_the_runner(runner: Runner) -> None:
    folder = runner.folder / "repository"
    folder.mkdir()
    (folder / "recipe.yaml").write_text(RECIPE.format(name="committed"))
    (folder / "prices.py").write_text("def double(n):\n    return 2 * n\n")
    git = ["git", "-C", str(folder), "-c", "user.name=Test", "-c", "user.email=test@example.org"]
    for words in (["init"], ["add", "."], ["commit", "--message=first"], ["rev-parse", "HEAD"]):
        printed = subprocess.run([*git, *words], check=True, capture_output=True, text=True).stdout
    runner.ok("apply", str(folder))
    (version,) = json.loads(runner.ok("versions", "committed", "-o", "json"))["items"]
    assert (version["commit"], version["dirty"]) == (printed.strip(), False)


def test_an_input_file_is_read_on_the_runner(runner: Runner) -> None:
    call = runner.ok("send", "shop/echo", "1", "-o", "name").strip().removeprefix("call/")
    runner.ok("wait", "call", call)
    (runner.folder / "input.json").write_text('"from the file"')
    runner.ok("replay", call, "--input", "@../input.json")
    until(lambda: "received from the file" in runner.ok("logs", "-n", "shop"), "the log")


def test_a_closed_pipe_ends_the_command(runner: Runner) -> None:
    with runner.start("logs", "--follow") as process:
        process.stdout.close()
        assert process.wait(TIMEOUT) == exit_codes.CLOSED_PIPE
    until(lambda: not runner.sessions(), "the command ends")


def test_the_lock_file_of_the_runner_is_checked(runner: Runner) -> None:
    folder = runner.folder / "locked"
    folder.mkdir()
    (folder / "recipe.yaml").write_text(RECIPE.format(name="locked"))
    (folder / "prices.py").write_text("def double(n):\n    return 2 * n\n")
    project = '[project]\nname = "prices"\nversion = "1"\nrequires-python = ">=3.11"\n'
    (folder / "pyproject.toml").write_text(project)
    (folder / "uv.lock").write_text(LOCK)
    assert "uv.lock" not in runner.run("plan", str(folder)).stderr
    (folder / "pyproject.toml").write_text(f'{project}dependencies = ["httpx"]\n')
    assert "uv.lock" in runner.run("plan", str(folder)).stderr


def test_stdin_is_read_only_by_commands_that_need_it(runner: Runner, cluster: Cluster) -> None:
    runner.ok("secret", "set", "shop/TOKEN", stdin="s3cret-value\n")
    assert "TOKEN" in cluster.flowctl("secret", "ls")
    rest, script = os.pipe()
    os.write(script, b"the rest of a script")
    with runner.start("versions", "shop", stdin=rest) as process:
        assert process.wait(TIMEOUT) == 0
    os.close(script)
    assert os.read(rest, 100) == b"the rest of a script"
    os.close(rest)


def test_lines_are_answered_while_the_pipe_is_open(runner: Runner) -> None:
    with runner.start("call", "shop/echo", "--each", "-", bufsize=0) as process:
        for line in (b"1\n", b"2\n"):
            process.stdin.write(line)
            assert process.stdout.readline() == line
        process.stdin.close()
        assert process.wait(TIMEOUT) == 0


@pytest.mark.parametrize("end", ["interrupt", "connection", "client"])
def test_the_command_on_the_host_ends_with_its_client(runner: Runner, end: str) -> None:
    with runner.start("call", "shop/echo", "--each", "-", bufsize=0) as process:
        process.stdin.write(b"1\n")
        assert process.stdout.readline() == b"1\n"
        (on_host,) = runner.sessions()
        if end == "interrupt":
            os.killpg(process.pid, signal.SIGINT)
            assert process.wait(TIMEOUT) == exit_codes.INTERRUPTED
        elif end == "connection":
            psutil.Process(process.pid).children()[0].kill()
            assert process.wait(TIMEOUT) == exit_codes.UNREACHABLE
            assert b"unknown whether the command took effect" in process.stderr.read()
        else:
            process.kill()
        until(lambda: has_ended(on_host), "the command ends")


@contextmanager
def on_terminal(runner: Runner, *words: str, **options: Any) -> Iterator[tuple[Any, Any]]:
    """Yield a process, and a function that waits for a text and then types."""
    keyboard, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (40, 140))
    seen = bytearray()

    def answer(text: str, typed: str) -> None:
        def is_shown() -> bool:
            while text.encode() not in seen and select.select([keyboard], [], [], 0)[0]:
                seen.extend(os.read(keyboard, 4096))
            return text.encode() in seen

        until(is_shown, f"the terminal shows {text!r}", timeout=TIMEOUT)
        os.write(keyboard, typed.encode())

    streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
    with runner.start(*words, env={"TERM": "xterm"}, **options, **streams) as process:
        os.close(terminal)
        yield process, answer
    os.close(keyboard)


def test_a_context_keeps_its_restrictions(runner: Runner) -> None:
    runner.ok("apply", runner.write_recipe("spare"))
    runner.ok("context", "add", "look", "--ssh", runner.address, "--readonly", "-n", "spare")
    assert runner.ok("ls", "processors", "-o", "name", FLOWCTL_SSH="", FLOWCTL_CONTEXT="look") == (
        "price\n"
    )
    runner.fails(exit_codes.DENIED, "--context", "look", "pause", "spare/price")
    runner.ok("context", "add", "prod", "--ssh", runner.address, "--production")
    delete = ("--context", "prod", "delete", "network", "spare")
    assert "--confirm prod" in runner.fails(exit_codes.USAGE, *delete, "-y")
    with on_terminal(runner, *delete) as (process, answer):
        answer("[type prod]", "prod\n")
        assert process.wait(TIMEOUT) == 0
    runner.fails(exit_codes.NOT_FOUND, "show", "network", "spare")


def test_the_cockpit_runs_on_a_terminal_of_the_host(runner: Runner) -> None:
    with on_terminal(runner, "ui") as (process, answer):
        answer("shop", ":quit\r")
        answer("\x1b[?1049l", "")
        assert process.wait(TIMEOUT) == 0


@contextmanager
def sharing_connections(runner: Runner) -> Iterator[None]:
    """Let `ssh` offer its connection to later ones, as many users do."""
    config = runner.server.home / ".ssh/config"
    before = config.read_text()

    with TemporaryDirectory(dir="/tmp") as folder:  # the path of a socket must be short
        config.write_text(f"ControlMaster auto\nControlPath {folder}/s\n{before}")
        try:
            yield
        finally:
            config.write_text(before)


@contextmanager
def own_session(runner: Runner) -> Iterator[subprocess.Popen[bytes]]:
    """Yield an `ssh` of the user, which returns its input."""
    words = ["ssh", *ssh.arguments(runner.server.address), "cat"]
    pipe = subprocess.PIPE

    with subprocess.Popen(words, env=runner.env, stdin=pipe, stdout=pipe, bufsize=0) as process:
        try:
            assert echoes(process)
            yield process
        finally:
            process.kill()


def echoes(process: subprocess.Popen[bytes]) -> bool:
    process.stdin.write(b"1\n")
    return process.stdout.readline() == b"1\n"


@contextmanager
def silent_network(runner: Runner) -> Iterator[None]:
    """Stop the processes of the test's sshd that carry connections."""
    below = psutil.Process(runner.server.process.pid).children(recursive=True)
    carriers = [process for process in below if process.name().startswith("sshd")]

    for process in carriers:
        process.suspend()
    try:
        yield
    finally:
        for process in carriers:
            process.resume()


def test_a_later_connection_of_the_user_survives_the_command(runner: Runner) -> None:
    call = runner.start("call", "shop/echo", "--each", "-", bufsize=0)
    with sharing_connections(runner), call as process:
        assert echoes(process)

        with own_session(runner) as session:
            process.stdin.close()
            assert process.wait(TIMEOUT) == 0
            assert echoes(session)


def test_a_silent_shared_connection_ends_both_sides(runner: Runner) -> None:
    call = runner.start("call", "shop/echo", "--each", "-", is_impatient=True, bufsize=0)
    with sharing_connections(runner), own_session(runner) as session, call as process:
        assert echoes(process)
        (on_host,) = runner.sessions()

        with silent_network(runner):
            assert process.wait(TIMEOUT) == exit_codes.UNREACHABLE
            until(lambda: has_ended(on_host), "the command ends")

        assert echoes(session)


def test_a_silent_connection_ends_both_sides_of_the_cockpit(runner: Runner) -> None:
    with on_terminal(runner, "ui", is_impatient=True) as (process, answer):
        answer("shop", "")
        on_host = runner.sessions()

        with silent_network(runner):
            answer("was lost", "")
            answer("\x1b[?25h\x1b[?1049l", "")
            assert process.wait(TIMEOUT) == exit_codes.UNREACHABLE
            until(lambda: all(map(has_ended, on_host)), "the cockpit ends")


def test_times_are_in_the_zone_of_the_user(runner: Runner) -> None:
    # A file that the host cannot read, as it cannot read the /etc/localtime of the runner.
    zone = runner.folder / "localtime"
    zone.write_bytes(files("tzdata").joinpath("zoneinfo/America/New_York").read_bytes())

    runner.ok("schedule", "set", "shop/settings", "--at", "2099-07-01T18:00", TZ=str(zone))

    (schedule,) = json.loads(runner.ok("ls", "schedules", "-o", "json"))["items"]
    assert datetime.fromisoformat(schedule["next"]) == datetime(2099, 7, 1, 22, tzinfo=UTC)
    assert "2099-07-02 07:00" in runner.ok("ls", "schedules", TZ="Asia/Tokyo")


def test_unknown_and_changed_host_keys_are_refused(runner: Runner, tmp_path: Path) -> None:
    config, known = (runner.server.home / ".ssh" / name for name in ("config", "known_hosts"))
    before = config.read_text(), known.read_text()
    try:
        config.write_text(f"StrictHostKeyChecking no\n{before[0]}")
        known.write_text("")
        assert "ssh-keyscan" in runner.fails(exit_codes.DENIED, "status")
        sshd.make_key(tmp_path / "other")
        known.write_text(f"{before[1].split()[0]} {(tmp_path / 'other.pub').read_text()}")
        assert "the host key differs" in runner.fails(exit_codes.DENIED, "status")
    finally:
        config.write_text(before[0])
        known.write_text(before[1])


def test_a_jump_host_of_the_ssh_configuration_is_used(runner: Runner) -> None:
    config, port = runner.server.home / ".ssh/config", runner.server.port
    before = config.read_text()
    try:
        alias = f"Host localhost\n  HostKeyAlias [127.0.0.1]:{port}\n"
        config.write_text(f"{alias}  ProxyJump 127.0.0.1:{port}\n{before}")
        logins = runner.server.log.read_text().count("Accepted publickey")
        assert "shop" in runner.ok("ls", "apps", FLOWCTL_SSH=f"localhost:{port}{runner.program}")
        assert runner.server.log.read_text().count("Accepted publickey") == logins + 2
    finally:
        config.write_text(before)


def test_a_host_without_this_flowctl_or_a_cluster_is_refused(
    runner: Runner, tmp_path: Path
) -> None:
    program = tmp_path / "flowctl"
    other = {"FLOWCTL_SSH": f"{runner.server.address}{program}"}
    assert f"has no program {program}" in runner.fails(exit_codes.USAGE, "status", **other)
    program.write_text('#!/bin/sh\n[ "$1" = --version ] || exit 2\necho flowctl 0.7.0\n')
    program.chmod(0o755)
    assert f"has flowctl 0.7.0, but this machine has {flowctl.__version__}" in runner.fails(
        exit_codes.CONFLICT, "status", **other
    )
    runner.install(program, {"FLOWCTL_HOME": str(tmp_path / "empty")})
    assert "has no cluster" in runner.fails(exit_codes.NOT_FOUND, "apply", "shop:app", **other)
    assert not (tmp_path / "empty").exists()


def test_a_developer_has_the_rights_of_the_account(
    request: pytest.FixtureRequest, management_url: str, server: SshServer, tmp_path: Path
) -> None:
    cluster = start_cluster(request, "servers", env={"FLOWCTL_MANAGEMENT": management_url})
    cluster.flowctl("add", "network", "prices")
    account = cluster.flowctl("user", "add", "ci", "--role", "developer", "--network", "prices")
    of_login = {"FLOWCTL_HOME": str(tmp_path / "login")}
    assert not cluster.invoke("context", "import", stdin=account, env=of_login).returncode
    assert not cluster.invoke("context", "use", "ci", env=of_login).returncode
    runner = Runner(tmp_path, server, of_login)
    runner.ok("apply", runner.write_recipe("prices"), "--wait")
    assert runner.ok("call", "prices/price.double", "4") == "8\n"
    runner.ok("logs", "-n", "prices")
    assert cluster.json("versions", "prices")["items"][0]["who"] == "ci"
    runner.fails(exit_codes.DENIED, "apply", runner.write_recipe("other"))

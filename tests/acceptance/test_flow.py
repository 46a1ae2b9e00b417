"""Flows as a person builds them: joins, gathers, retries, dead letters, rates, programs, git."""

import json
import subprocess
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path

import pytest

from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import STEPS, stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.needs import SERVERS, need_program
from tests.support.wheels import wheel

JOINS = """
def left(n): return n
def right(n): return n * 10
def pair(a, b, c=5): return [a, b, c]
def newest(a, b): return [a, b]
"""
NESTED = """
def groups(n):
    for i in range(n):
        yield i

def items(i):
    for j in range(i):
        yield [i, j]

def work(item):
    if item == [3, 1]:
        raise ValueError("this one is bad")
    return item[0] * 10 + item[1]

def group(values):
    return values

def total(lists):
    return lists
"""
FLAKY = (
    STEPS
    + """
def flaky(n, context=None):
    note(n)
    if context.attempt < 3:
        raise OSError("not yet")
    return [n, context.attempt]

def hopeless(n):
    if os.path.exists(os.environ["JOURNAL"] + ".open"):
        return n
    raise KeyError("mend me")

def handled(n):
    raise RuntimeError("caught by a plug")

def keep(failure):
    return [failure["type"], failure["message"], failure["input"], failure["socket"]]
"""
)


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=16)


def test_zip_joins_two_plugs(cluster: Cluster) -> None:
    with stage(cluster, "joins") as net:
        code = net.code_processor(JOINS, "left", "right")
        code["sockets"]["pair"] = {"join": "zip"}
        net.apply(
            {"a": code},
            [
                {"from": "a.left", "to": "a.pair", "argument": "a"},
                {"from": "a.right", "to": "a.pair", "argument": "b"},
            ],
        )
        net.send("a.left", [1, 2, 3])
        net.send("a.right", [1, 2])
        pairs = [net.value(call.id) for call in net.wait_for_finished("a.pair", 2)]
        assert pairs == [[1, 10, 5], [2, 20, 5]]
        waiting = until(lambda: net.calls("a.pair", CallStatus.WAITING), "the third value waits")
        assert len(waiting) == 1
        net.send("a.right", [3])
        assert net.value(net.wait_for_finished("a.pair", 3)[-1].id) == [3, 30, 5]
        assert len(net.calls("a.pair", CallStatus.JOINED)) == 3
        assert net.command("call", "a.pair", "--arg", "a=7", "--arg", "b=8") == "[7,8,5]\n"


def test_gathers_nest_and_omit_failed_values(cluster: Cluster) -> None:
    with stage(cluster, "nested") as net:
        names = ("groups", "items", "work", "group", "total")
        net.apply(
            {"a": net.code_processor(NESTED, *names, concurrency=3)},
            [
                "a.groups -> a.items",
                "a.items -> a.work",
                {"from": "a.work", "to": "a.group", "gather": "a.items", "on_failure": "omit"},
                {"from": "a.group", "to": "a.total", "gather": "a.groups"},
            ],
        )
        (sent,) = net.send("a.groups", [5])
        (total,) = net.wait_for_finished("a.total", 1)
        assert total.run_id == sent
        expected = [[], [10], [20, 21], [30, 32], [40, 41, 42, 43]]
        assert [g for g in net.value(total.id) if g] == expected[1:]
        (failed,) = net.calls("a.work", CallStatus.FAILED)
        tree = net.command("trace", sent)
        assert "a.total" in tree
        assert "this one is bad" in tree
        assert failed.id[:12] in tree


def test_call_is_retried_with_delay_and_then_dead_lettered(cluster: Cluster) -> None:
    with stage(cluster, "tries") as net:
        retry = {"max": 2, "backoff": "100ms"}
        names = ("flaky", "hopeless", "handled", "keep")
        net.apply({"a": net.code_processor(FLAKY, *names, retry=retry)}, ["a.handled !> a.keep"])
        assert net.values(net.send("a.flaky", [4])) == [[4, 3]]
        assert net.executions() == ["4"] * 3

        ids = net.send("a.hopeless", [1, 2])
        ended = net.wait_for_end(ids)
        assert {(call.status, call.attempt) for call in ended.values()} == {(CallStatus.FAILED, 3)}
        lines = net.command("errors", "a", "--no-headers").splitlines()
        assert {line.split()[0] for line in lines} == {i[:12] for i in ids}
        until(lambda: net.ready("a.hopeless.dead") == 2, "two dead letters")
        peeked = net.command("queue", "peek", "a.hopeless.dead", "-o", "json")
        assert {item["reason"] for item in json.loads(peeked)["items"]} == {"KeyError: 'mend me'"}
        net.open_gate()
        net.command("queue", "retry", "a.hopeless")
        until(lambda: net.ready("a.hopeless.dead") == 0, "the dead letters are sent again")
        again = net.wait_for_finished("a.hopeless", 2)
        assert sorted(net.value(call.id) for call in again) == [1, 2]

        net.send("a.handled", ["x"])
        (kept,) = net.wait_for_finished("a.keep", 1)
        lines = ["RuntimeError", "caught by a plug", "x", "a.handled"]
        assert net.value(kept.id) == lines
        assert net.ready("a.handled.dead") == 0


def test_rate_limit_applies_across_all_executors(cluster: Cluster) -> None:
    with stage(cluster, "rates") as net:
        net.apply({"a": net.code_processor(STEPS, "step", rate="10/s", concurrency=3)})
        sent_at = datetime.now(UTC)
        ended = net.wait_for_end(net.send("a.step", list(range(30)))).values()
        last = max(call.started_at for call in ended)
        # After a burst of two, 28 starts take 2.8 s; with a rate for each executor they would take 0.8 s.
        assert (last - sent_at).total_seconds() > 2.7


def test_concurrency_scales_from_zero_with_the_load_and_back(cluster: Cluster) -> None:
    with stage(cluster, "load") as net:
        scale = {"min": 0, "max": 3, "queue": 5, "cooldown": "2s"}
        net.apply({"a": net.code_processor(STEPS, "gated", scale=scale, concurrency=0)})
        assert not net.pids("a")
        ids = net.send("a.gated", list(range(40)))
        net.until_processor("a", lambda a: a.running_concurrency == 3, "has all it may have")
        net.open_gate()
        assert net.values(ids) == list(range(40))
        net.until_processor("a", lambda a: a.deployed_concurrency == 0, "has none any more")
        until(lambda: not net.pids("a"), "its worker is gone")


def test_a_program_answers_lines(cluster: Cluster) -> None:
    with stage(cluster, "program") as net:
        script = (
            'while read -r line; do echo "{\\"got\\": $line}"; [ "$line" = 13 ] && exit 4; done'
        )
        net.apply({"a": {"source": {"command": ["sh", "-c", script]}, "sockets": {"say": "say"}}})
        assert net.values(net.send("a.say", [1, "ü", None])) == [
            {"got": 1}, {"got": "ü"}, {"got": None},
        ]  # fmt: skip
        assert net.values(net.send("a.say", [13, 14])) == [{"got": 13}, {"got": 14}]


def test_code_comes_from_git_with_its_requirements(cluster: Cluster, tmp_path: Path) -> None:
    repository = tmp_path / "shop"
    repository.mkdir()
    (repository / "shop.py").write_text(
        "import tinypkg\ndef version(_=None): return [1, tinypkg.__name__]\n"
    )
    commit(repository, "v1")
    source = {"git": f"file://{repository}", "ref": "main", "module": "shop"}
    needed = [f"tinypkg @ file://{wheel(tmp_path)}"]
    recipe = {"a": {"source": source, "sockets": {"version": "version"}, "requirements": needed}}
    with stage(cluster, "gitted") as net:
        net.apply(recipe)
        assert net.command("call", "a.version") == '[1,"tinypkg"]\n'
        (worker,) = net.control.store.fleet.workers("gitted")
        assert worker.commit == git(repository, "rev-parse", "HEAD")
        (repository / "shop.py").write_text("def version(_=None): return 2\n")
        commit(repository, "v2")
        for verb in ("stop", "start"):
            net.command(verb, "a", "--wait", "--timeout", "120s")
        assert net.command("call", "a.version") == '[1,"tinypkg"]\n'
        net.command("restart", "a", "--wait", "--timeout", "120s")
        assert net.command("call", "a.version") == "2\n"
        (worker,) = net.control.store.fleet.workers("gitted")
        (repository / "shop.py").write_text("def renamed(_=None): return 2\n")
        commit(repository, "v3")
        source["commit"] = git(repository, "rev-parse", "HEAD")
        recipe["a"]["sockets"] = {"version": "renamed"}
        net.apply(recipe)
        assert net.command("call", "a.version") == "2\n"
        (stayed,) = net.control.store.fleet.workers("gitted")
        assert (stayed.pid, stayed.commit) == (worker.pid, source.pop("commit"))
        broken = {"a": {**recipe["a"], "source": {**source, "ref": "nowhere"}}}
        refused = cluster.invoke(
            "apply", str(net.write(broken)), "-y", "--wait", "--timeout", "120s"
        )
        assert refused.returncode == 5, refused.stderr
        assert "nowhere" in refused.stderr
        assert net.command("call", "a.version") == "2\n"


def test_each_attempt_to_repair_code_reports_its_own_outcome(cluster: Cluster) -> None:
    with stage(cluster, "repaired") as net:
        for first_line in ("import one", "import two", "import two  # again", ""):
            code = {"source": {"code": f"{first_line}\ndef f(x): return x"}, "sockets": {"f": "f"}}
            file = str(net.write({"a": code}))
            done = cluster.invoke("apply", file, "-y", "--wait", "--timeout", "120s")
            assert done.returncode == (5 if first_line else 0), done.stderr
            assert not first_line or f"No module named '{first_line.split()[1]}'" in done.stderr


def git(folder: Path, *words: str) -> str:
    need_program("git", SERVERS)
    identity = ("-c", "user.name=Ada", "-c", "user.email=ada@example.org")
    done = subprocess.run(
        ["git", "-C", str(folder), *identity, *words], check=True, capture_output=True, text=True
    )
    return done.stdout.strip()


def commit(folder: Path, message: str) -> None:
    if not (folder / ".git").exists():
        git(folder, "init", "-q", "-b", "main")
    git(folder, "add", "-A")
    git(folder, "commit", "-q", "-m", message)


def test_shell_pipes_carry_values(cluster: Cluster) -> None:
    with stage(cluster, "pipes") as net:
        net.apply(
            {
                "a": net.code_processor(
                    "def up(s): return s.upper()\ndef hi(s): return s + '!'", "up", "hi"
                )
            }
        )
        loud = net.command("call", "a.up", "-", "--text", stdin="hi\n")
        assert loud == '"HI"\n'
        assert net.command("call", "a.hi", "-", stdin=loud) == '"HI!"\n'
        first = net.send("a.up", ["x"], "--key", "order 7")
        assert net.send("a.up", ["x"], "--key", "order 7") == first
        assert net.values(first) == ["X"]
        assert len(net.calls("a.up")) == 2


def test_thousands_of_messages_are_each_processed_once(cluster: Cluster) -> None:
    with stage(cluster, "many") as net:
        net.apply(
            {
                "a": net.code_processor(STEPS, "step", concurrency=2),
                "b": net.code_processor("def add(n): return n + 1", "add"),
            },
            ["a.step -> b.add"],
        )
        net.send("a.step", list(range(2000)))
        found = net.wait_for_finished("b.add", 2000)
        assert Counter(net.executions()) == Counter(map(str, range(2000)))
        assert len({call.id for call in found}) == 2000
        net.command("wait", "queue/a.step", "--for", "empty", "--timeout", "120s")

"""A killed call leaves no temporary file, and the files of all other code stay where they are."""

import fcntl
import json
import os
import shutil
import signal
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind
from agentd.runtime import temporary_cleanup
from agentd.runtime.interrupts import GRACE
from agentd.runtime.temporary_cleanup import BEGUN, CREATED, JOURNAL, clean_up, folder_name
from flowctl.model.networks.flow import Source, SourceKind
from tests.support.flows import item, route
from tests.support.forked_pool import Stand, Start, start
from tests.support.inbox import until

__all__ = ["start"]

HELPERS = """
import ctypes, json, multiprocessing, subprocess, sys
def by_program(**options):
    return subprocess.check_output(["mktemp"], text=True, **options).strip()
def by_fork():
    reading, writing = os.pipe()
    if not os.fork():
        os.write(writing, tempfile.mkstemp()[1].encode())
        os._exit(0)
    return os.read(reading, 4096).decode()
def read_only():
    top = tempfile.mkdtemp()
    os.makedirs(top + "/inner/most")
    os.chmod(top + "/inner", 0o500)
    return top
def make():
    kept.append(tempfile.NamedTemporaryFile(delete=False))
    return [
        kept[-1].name, read_only(), tempfile.mkstemp(dir=WORK)[1], by_fork(),
        by_program(), by_program(env=dict(os.environ, A="1")),
    ]
def touch(path):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, 'w') as file: file.write('x')
def report(name, paths):
    with open(name + ".new", "w") as file: json.dump(paths, file)
    os.rename(name + ".new", name)
def hold(name, then):
    kept.append(tempfile.TemporaryDirectory(dir=os.path.dirname(name)))
    report(name, [kept[-1].name, *make()])
    eval(then)
WORK = tempfile.mkdtemp()
IMPORTED = [WORK, by_program()]
"""
WAIT = "time.sleep(600)"
KILLERS = {
    "crash": ("os._exit(0)", "killed"),
    "kill": (WAIT, "killed"),
    "memory": ("kept.append(b'x' * (300 << 20)), time.sleep(600)", "MemoryError"),
    "timeout": (WAIT, "timeout"),
    "timeout in C": ("sum(range(10**14))", "timeout"),
    "cancellation": (WAIT, "cancelled"),
    "drain timeout": (WAIT, "interrupted"),
}


@pytest.fixture
def parent(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The TMPDIR of the host; the folders of pytest are too long for the sockets of pools."""
    folder = Path(tempfile.mkdtemp(dir="/tmp"))
    monkeypatch.setenv("TMPDIR", str(folder))
    yield folder
    shutil.rmtree(folder)


@pytest.fixture
def let_days_pass(parent: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Clean up as the agent does ten days later."""

    def clean_up_later() -> None:
        with monkeypatch.context() as patch:
            patch.setattr(temporary_cleanup, "UNUSED_SECONDS", 0)
            for folder in (parent, parent / "link"):
                clean_up(str(folder), "")

    return clean_up_later


def wait_for_later_file_times(folder: Path) -> None:
    """Wait until the coarse clock of files has passed all earlier changes."""
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        first = os.fstat(file.fileno()).st_ctime
        until(lambda: file.write(b"x") and os.fstat(file.fileno()).st_ctime > first + 0.03)


def value_of(stand: Stand, order: str) -> Any:
    return stand.results(order)[0]["value"]


def kill_call(stand: Stand, killer: str) -> list[str]:
    """Run a call until it is killed and its executor has ended; return the files that it made."""
    then, failure = KILLERS[killer]
    stand.turn_until(lambda: stand.crew.pool.is_idle)
    report = stand.folder / "report"
    (executor,) = stand.crew.pool.serving_executors()
    order = f"hold({str(report)!r}, {then!r})"
    report.unlink(missing_ok=True)
    stand.ended.clear()
    stand.give([item(route(), call_id="held", body=json.dumps(order).encode())])
    stand.turn_until(report.exists)

    if killer == "kill":
        os.kill(executor.process.pid, signal.SIGKILL)
    elif killer == "cancellation":
        stand.crew.cancel(lambda _message: True)
    elif killer == "drain timeout":
        stand.crew.cut_short()
    elif failure == "timeout":
        stand.clock.seconds += 2
        stand.crew.end_late(1.0)

    def has_ended() -> bool:
        stand.clock.seconds += GRACE if killer in ("memory", "timeout in C") else 0
        return executor not in stand.crew.pool

    stand.turn_until(has_ended)
    assert [outcome.failure.type for _, outcome in stand.ended] == [failure]
    return json.loads(report.read_text())


def existing(paths: list[str]) -> list[str]:
    return [path for path in paths if os.path.lexists(path)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("killer", "is_forked"), [*((killer, False) for killer in KILLERS), ("kill", True)]
)
def test_only_the_files_of_the_killed_call_are_deleted(
    parent: Path, start: Start, let_days_pass: Callable[[], None], killer: str, is_forked: bool
) -> None:
    memory = 200 << 20 if killer == "memory" else 0
    stand = start(1, HELPERS, fork_executors=is_forked, memory=memory)
    others = value_of(stand, "IMPORTED + make()") + value_of(stand, "[by_fork()]")

    wait_for_later_file_times(parent)

    killed = kill_call(stand, killer)

    of_programs = killed[-2:]
    assert existing(killed) == of_programs
    let_days_pass()
    assert existing(killed) == []
    assert existing(others) == others
    assert all(Path(path).is_relative_to(parent) for path in others)


@pytest.mark.slow
@pytest.mark.parametrize("is_chosen", [False, True])
def test_task_and_programs_have_one_folder(parent: Path, start: Start, is_chosen: bool) -> None:
    (chosen := parent / "chosen").mkdir()
    stand = start(1, HELPERS, env={"TMPDIR": str(chosen)} if is_chosen else {})
    views = [
        "tempfile.gettempdir()",
        "os.environ['TMPDIR']",
        "os.path.dirname(by_program())",
        "os.path.dirname(by_program(env=dict(os.environ, A='1')))",
    ]

    seen = value_of(stand, f"[{', '.join(views)}]")

    assert seen == [str(chosen if is_chosen else parent)] * len(views)


@pytest.mark.slow
def test_files_in_use_stay_after_the_ten_days(
    parent: Path, start: Start, let_days_pass: Callable[[], None]
) -> None:
    stand = start(1, HELPERS)
    names = ["unused", "read", "written", "locked", "folder/written", "with pipe/unused"]
    touch = f"[touch({str(parent)!r} + '/' + name) for name in {names!r}]"
    pipe = f"os.mkfifo({str(parent)!r} + '/with pipe/pipe')"

    stand.turn_until(lambda: stand.crew.pool.is_idle)
    (executor,) = stand.crew.pool.serving_executors()
    stand.run(f"{touch}, {pipe}, os._exit(1)")
    stand.turn_until(lambda: executor not in stand.crew.pool)

    wait_for_later_file_times(parent)
    (parent / "read").read_text()
    (parent / "written").write_text("more")
    (parent / "folder/written").write_text("more")
    with (parent / "locked").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        let_days_pass()

    assert [name for name in names if not (parent / name).exists()] == ["unused"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "handing_on",
    [
        "yield (sent := make())",
        "yield ' '.join(sent := make())",
        "yield list(map(os.path.realpath, sent := make()))",
        "top = tempfile.mkdtemp(); sent = [tempfile.mkstemp(dir=top)[1]]; yield {'folder': top}",
        "top = tempfile.mkdtemp(); sent = [tempfile.mkstemp(dir=top)[1]]; yield top + '/*'",
    ],
)
def test_files_that_a_stream_has_handed_on_stay(
    parent: Path,
    start: Start,
    monkeypatch: pytest.MonkeyPatch,
    let_days_pass: Callable[[], None],
    handing_on: str,
) -> None:
    (parent / "real").mkdir()
    (parent / "link").symlink_to("real")
    monkeypatch.setenv("TMPDIR", str(parent / "link"))
    stream = f"""
def later():
    working = make()
    {handing_on}
    report(os.environ["REPORT"], [working, sent])
    os._exit(1)
"""
    stand = start(1, HELPERS + stream, env={"REPORT": str(parent / "report")})
    stand.turn_until(lambda: stand.crew.pool.is_idle)
    (executor,) = stand.crew.pool.serving_executors()
    head = {"id": "c1", "task": "rows", "content_type": "application/json", "credits": 0}
    head["context"] = {"socket": "parse.rows"}

    executor.process.send(Kind.CALL, head, b'"await"')
    executor.process.permits.give(1)
    executor.flush()
    stand.turn_until(lambda: executor not in stand.crew.pool)

    working, sent = json.loads((parent / "report").read_text())
    let_days_pass()
    assert (existing(working), existing(sent)) == ([], sent)


@pytest.mark.slow
def test_program_of_a_command_source_keeps_the_files_of_answered_calls(
    parent: Path, start: Start, let_days_pass: Callable[[], None]
) -> None:
    script = f"""while read -r line; do mktemp >> {parent}/made
        [ "$line" = '"die"' ] && kill -9 $PPID && sleep 600; echo 1; done"""
    stand = start(
        1,
        source=Source(kind=SourceKind.COMMAND, command=("sh", "-c", script)),
        fork_executors=False,
    )

    outcomes = stand.run("live") + stand.run("live")
    (executor,) = stand.crew.pool.serving_executors()
    wait_for_later_file_times(parent)
    outcomes += stand.run("die")
    stand.turn_until(lambda: executor not in stand.crew.pool)

    assert [outcome.failure and outcome.failure.type for outcome in outcomes] == [
        None,
        None,
        "killed",
    ]
    made = (parent / "made").read_text().split()
    let_days_pass()
    assert (len(made), existing(made)) == (3, made[:2])


@pytest.mark.slow
def test_no_folders_pile_up(parent: Path, start: Start, let_days_pass: Callable[[], None]) -> None:
    stand = start(1, HELPERS)

    for _ in range(3):
        kill_call(stand, "crash")
    stand.stop()
    assert len(list(parent.glob("flow-*"))) == 3

    let_days_pass()
    assert list(parent.glob("flow-*")) == []


@pytest.mark.slow
def test_folder_is_created_again_after_a_cleaner_has_removed_it(parent: Path, start: Start) -> None:
    stand = start(1, HELPERS)
    stand.turn_until(lambda: stand.crew.pool.is_idle)
    shutil.rmtree(next(parent.glob("flow-*")))
    value_of(stand, "1")
    handed = value_of(stand, "make()")

    killed = kill_call(stand, "crash")

    assert existing(killed + handed) == killed[-2:] + handed


def test_cleanup_follows_no_link_and_deletes_nothing_without_a_record(tmp_path: Path) -> None:
    (target := tmp_path / "target").mkdir()
    for name in ("data", BEGUN, JOURNAL):
        (target / name).touch()
    linked, unrecorded, recorded = (tmp_path / folder_name("a" * 31 + digit) for digit in "123")
    linked.symlink_to(target)
    unrecorded.mkdir()
    (unrecorded / "result").touch()
    recorded.mkdir()
    (tmp_path / "tree").mkdir()
    for link in (tmp_path / "tree/link", tmp_path / "created"):
        link.symlink_to(target)
    (recorded / BEGUN).touch()
    (recorded / JOURNAL).write_text(f"{CREATED}{tmp_path}/created\0{CREATED}{tmp_path}/tree\0")

    clean_up(str(tmp_path), "flow-aaaaaaaa")

    assert set(tmp_path.iterdir()) == {target, linked, unrecorded}
    assert (len(list(target.iterdir())), list(unrecorded.iterdir())) == (3, [unrecorded / "result"])


@pytest.mark.slow
@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_a_pool_has_the_folder_of_its_task(parent: Path, start: Start, method: str) -> None:
    pool = f"multiprocessing.get_context({method!r}).Pool(1)"
    assert value_of(start(1, HELPERS), f"{pool}.apply(tempfile.gettempdir)") == str(parent)

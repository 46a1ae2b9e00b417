"""The command line where stdin, stdout or stderr are closed, full, or read by nobody."""

import subprocess
import sys
from pathlib import Path

import pytest

from flowctl.base import exit_codes
from tests.support.command import ROOT, TIMEOUT, Answer, Command

RECIPE = (
    'network: shop\nprocessors: {a: {source: {code: "def go(x): return x"}, sockets: {go: go}}}'
)


def in_shell(shop: Command, line: str) -> Answer:
    """Run a line of sh, in which `flowctl` is this one."""
    program = f'flowctl() {{ "{sys.executable}" -m flowctl "$@"; }}'
    done = subprocess.run(
        ["sh", "-c", f"{program}\n{line}"],
        cwd=ROOT,
        env=shop.environment,
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )
    return Answer(done)


@pytest.mark.parametrize("words", ["ls processors", "ls processors -o json", "--help", "export"])
def test_full_disk_gives_a_one_line_error(shop: Command, words: str) -> None:
    answer = in_shell(shop, f"flowctl {words} >/dev/full")
    assert answer.code == 1
    assert "cannot write to stdout: No space left on device" in answer.err
    assert "internal error" not in answer.err


@pytest.mark.parametrize("target", ["/dev/full", "&-"])
def test_unwritable_stderr_does_not_change_the_exit_code(shop: Command, target: str) -> None:
    assert in_shell(shop, f"flowctl stop a 2>{target}").code == 0
    assert in_shell(shop, f"flowctl show processor nope 2>{target}").code == 4


def test_every_stream_may_be_closed(shop: Command) -> None:
    assert in_shell(shop, "flowctl start a <&- >&- 2>&-").code == 0
    assert in_shell(shop, "flowctl ls processors >&-").err == ""
    assert "a" in in_shell(shop, "flowctl ls processors <&-").out
    prompted = in_shell(shop, "flowctl delete network shop <&-")
    assert (prompted.code, "add -y to confirm" in prompted.err) == (2, True)


@pytest.mark.parametrize("words", [("plan", "-"), ("db", "json")], ids=" ".join)
def test_a_file_that_cannot_be_written_is_named(shop: Command, words: tuple[str, ...]) -> None:
    place = str(Path(shop.home) / "none" / "x")
    answer = shop(*words, "--out", place, stdin=RECIPE)
    assert answer.code == 2
    assert f"cannot write {place}: No such file or directory" in answer.err


def test_a_dump_is_loaded_through_a_pipe(shop: Command, tmp_path: Path) -> None:
    load = f"FLOWCTL_HOME={tmp_path} flowctl db load"
    done = in_shell(shop, f"flowctl db dump | {load}")
    assert (done.code, "rows loaded: 1 network" in done.err) == (0, True), done
    moved = in_shell(shop, f"FLOWCTL_HOME={tmp_path} flowctl export")
    assert moved.out == shop("export").out != ""
    again = in_shell(shop, f"flowctl db dump | {load}")
    assert (again.code, "is not empty" in again.err) == (5, True), again
    cut = in_shell(
        shop, f"flowctl db dump | head -c 900 | FLOWCTL_HOME={tmp_path}/new flowctl db load"
    )
    assert (cut.code, "nothing was loaded" in cut.err, "Traceback" in cut.err) == (2, True, False)


def test_an_input_above_the_memory_is_refused_with_its_size(shop: Command, tmp_path: Path) -> None:
    with (large := tmp_path / "large").open("wb") as file:
        file.truncate(4 << 30)
    answer = in_shell(shop, f"ulimit -v 2000000; flowctl send a.go - --bytes < {large}")
    assert answer.code == exit_codes.BAD_INPUT
    assert "the input of 4 GiB does not fit into the memory" in answer.err


def test_a_send_explains_the_ids_of_its_arguments(shop: Command) -> None:
    answer = shop("send", "a.go", "--arg", "x=1", "--arg", "y=2")
    assert len(answer.out.split()) == 2
    assert "the task runs once" in answer.err


def test_a_send_that_lacks_an_argument_is_refused(shop: Command) -> None:
    answer = shop("send", "a.go", "--arg", "y=1")
    assert answer.code == exit_codes.USAGE
    assert "nothing was sent: this call of a.go lacks x" in answer.err

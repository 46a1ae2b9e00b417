"""The command behind `make simulate`: it ends on time, divides the time, and names the way to repeat each failure."""

import os
import re
import shlex
import signal
import subprocess
import sys
from collections import Counter
from functools import partial
from pathlib import Path

import pytest

from tests.simulation import __main__ as command
from tests.simulation import daemons, processes
from tests.simulation.series import SERIES
from tests.simulation.shares import LOCAL, STEPPED, Shares
from tests.support.forks import forking_with_threads

ROOT = Path(__file__).parents[2]
PROGRAM = """
import os, signal, sys, time
from tests.support.forks import forking_with_threads
from tests.simulation import __main__, processes, report
from tests.support.forks import forking_with_threads
from tests.simulation.course import Outcome
from tests.support.forks import forking_with_threads
from tests.simulation.laws import Violation

def hang():
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    time.sleep(600)

def fail(flow):
    return Outcome(flow, violations=[Violation("planted law", "its detail")])

os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
processes.GRACE = 0.5
{changes}
sys.exit(__main__.main())
"""
"""The command in one process, with other flows."""
LONGEST = 120


def start(changes, *arguments):
    words = [sys.executable, "-c", PROGRAM.format(changes=changes), *arguments]
    return subprocess.Popen(
        words,
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )


def run(changes, *arguments):
    with start(changes, *arguments) as process:
        try:
            output, _ = process.communicate(timeout=LONGEST)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            raise
    return process.returncode, output


def interrupt_after(text, changes, *arguments):
    """Press Ctrl-C when a line has this text; return the exit code and the later output."""
    with start(changes, *arguments) as process:
        assert any(text in line for line in process.stdout)
        os.killpg(process.pid, signal.SIGINT)
        output = process.stdout.read()
    return process.returncode, output


def make(*variables):
    words = ["make", "--dry-run", "simulate", *variables]
    return subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)


def test_half_of_the_time_goes_to_stepped_workers_whatever_flows_cost():
    shares = Shares()
    shares.add("daemons-servers", 200, is_stepped=False)
    flows = Counter()
    while shares.seconds.total() < 1200:
        kind = shares.next_kind()
        flows[kind] += 1
        is_stepped = kind in STEPPED or (kind == "guards" and flows[kind] % 2 == 0)
        shares.add(kind, 3.0 if is_stepped else 0.2, is_stepped=is_stepped)
    assert shares.stepped_seconds == pytest.approx(600, abs=5)
    assert flows.keys() == SERIES.keys()
    assert shares.seconds["combined"] == pytest.approx(2 * shares.seconds["flows"], abs=1)


@pytest.mark.slow
def test_the_stepped_kinds_are_those_on_stepped_workers():
    assert {kind for kind in (*STEPPED, *LOCAL) if SERIES[kind](4).cluster} == STEPPED.keys()


def test_daemons_begin_a_further_round_only_if_it_fits(monkeypatch):
    now = 0
    monkeypatch.setattr(daemons, "time", type("Time", (), {"monotonic": lambda: now}))
    rounds = []
    for seeds in daemons.Rounds(100, seconds=250):
        rounds.append(seeds)
        now += 100
    assert rounds == [range(100, 125), range(125, 150)]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("--minutes 0", "expected a positive number of minutes"),
        ("--minutes nan", "expected a positive number of minutes"),
        ("--only worker 7", 'unknown kind "worker"'),
        ("--only workers x", 'invalid seed "x"'),
        ("--only workers 7 --seed 3", "not allowed with"),
        ("--flows 100", "unrecognized arguments"),
    ],
)
def test_bad_arguments_are_refused(capsys, arguments, error):
    with pytest.raises(SystemExit, match="2"):
        command.main(arguments.split())
    assert error in capsys.readouterr().err


def test_make_refuses_counts_of_flows():
    done = make("FLOWS=2000", "DAEMONS=0")
    assert done.returncode == 2
    assert "replace FLOWS DAEMONS by MINUTES=N" in done.stderr


@pytest.mark.slow
def test_real_flows_of_each_kind_run_in_a_child():
    jobs = (processes.Job(kind, 4, partial(command._run_flow, kind, 4)) for kind in SERIES)
    with forking_with_threads():  # those of pytest-xdist and of earlier tests
        ended = list(processes.run(jobs, 1, lambda: False))
    assert [[own.violations for own in job.outcomes] for job in ended] == [[[]]] * len(SERIES)


@pytest.mark.slow
def test_each_run_has_new_seeds_and_ends_on_time_although_a_flow_hangs():
    seeds = set()
    for _ in range(2):
        code, output = run("report.simulate = lambda flow: hang()", "--minutes", "0.02")
        (seed,) = set(re.findall(r"^SEED=(\d+)", output, re.MULTILINE))
        assert re.search(rf"Stopped at the end of its time, after \d+ s: \S+ {seed}", output)
        assert (code, output.splitlines()[-1]) == (1, "No flow has ended in this time.")
        seeds.add(seed)
    assert len(seeds) == 2


@pytest.mark.slow
def test_ctrl_c_gives_the_summary_whose_command_repeats_a_failure():
    # The order of the kinds depends on their times, so the failure is in one given kind.
    changes = """
def run_flow(kind, seed):
    flow = __main__.DRAWS[kind](seed)
    yield fail(flow) if (kind, seed) == ("histories", 51) else Outcome(flow)
__main__._run_flow = run_flow
report.simulate = fail
"""
    code, output = interrupt_after("planted law", changes, "--minutes", "5", "--seed", "50")
    assert code == 1
    assert re.search(r"^histories, \d+ s: [1-9]\d* flows, [1-9]\d* passed", output, re.MULTILINE)
    assert "Traceback" not in output
    variables = re.search(r"its detail\nTo repeat and shrink: make simulate (.*)", output)[1]
    arguments = make(*shlex.split(variables)).stdout.rpartition("tests.simulation")[2].split()

    code, output = run(changes, *arguments)

    assert code == 1
    assert "histories 51: 1 flows, 0 passed" in output
    assert "planted law: its detail\nnetwork: " in output


@pytest.mark.slow
def test_a_flow_that_passes_gives_exit_code_0():
    assert run("", "--only", "repaired-flows", "358")[0] == 0


@pytest.mark.slow
def test_slow_shrinking_ends_on_time_with_the_smallest_flow_so_far():
    changes = """
flows = []
def simulate(flow):
    flows.append(flow)
    return hang() if len(flows) == 3 else Outcome(flow, violations=[Violation("law", f"run {len(flows)}")])
report.simulate = simulate
"""
    code, output = run(changes, "--only", "flows", "0", "--minutes", "0.1")
    assert code == 1
    assert "law: run 2\nnetwork: " in output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "law"),
    [
        ("hang()", "flow is blocked"),
        ("os._exit(3)", "process has died"),
        ("1 / 0", "exception (ZeroDivisionError)"),
    ],
)
def test_a_flow_without_an_outcome_fails_and_the_run_continues(fault, law):
    changes = f"""
processes.MOST_SILENCE = 3
report.simulate = lambda flow: fail(flow) if flow.seed else {fault}
__main__.Shares.next_kind = lambda shares: "flows"
"""
    _, output = interrupt_after("flows 1: planted law", changes, "--minutes", "5", "--seed", "0")
    assert f"failed: {law} (seeds 0)" in output

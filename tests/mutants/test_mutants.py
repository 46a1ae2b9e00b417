"""The command that measures the simulation, tried on a small engine."""

import ast
import marshal
from dataclasses import replace

import pytest

from tests.mutants import changes, child, compiling, population, probes, seeds, stages
from tests.mutants.__main__ import ROOT, draw, measure
from tests.mutants.child import Suite
from tests.mutants.measurement import Measurement, Verdict
from tests.simulation import known_faults, report, test_flows
from tests.simulation.course import Outcome
from tests.simulation.known_faults import KnownFault
from tests.simulation.laws import Violation
from tests.suite import parts

ENGINE = """
import threading
from functools import cache

@cache
def price(count):
    return 1 if count >= 10 else 2

def unused(count):
    return count + 1

def drain(items):
    while items:
        items.pop()

def wait():
    done = threading.Event()
    done.set()
    done.wait()

def double(count):
    return count * 2

SIZE = double(4)
"""
SUITE = """
import engine

def expect(is_kept, law):
    with open("ran", "a") as file:
        print(law, file=file)
    return [] if is_kept else [law]

def run(runner):
    runner.run({
        "few": lambda: expect(engine.price(1) == 2, "few"),
        "broken": lambda: expect(engine.price(10) == 0, "broken"),
        "ten": lambda: expect(engine.price(10) == 1, "ten"),
        "again": lambda: expect(engine.price(10) == 1, "again"),
        "drain": lambda: engine.drain([1]) or [],
        "wait": lambda: engine.wait() or [],
        "size": lambda: expect(engine.SIZE == 8, "size"),
    })
"""
TESTS = """
import pytest
import engine

@pytest.fixture(scope="module")
def drained():
    items = [1]
    engine.drain(items)
    return items

def test_fixture(drained):
    pass

def test_drained(drained):
    assert drained == []

def test_broken():
    assert engine.unused(1) == 0

def test_skipped():
    pytest.skip()

def test_wait():
    engine.wait()

PRICES = []

def test_first():
    PRICES.append(engine.price(1))

def test_second():
    assert PRICES
    engine.price(10)
"""
ALL_KINDS = """
def first(a, b=0):
    return a, b

def derived_id(*parts):
    return parts

def compute(a, b):
    found = []
    if a < b and (total := a + b):
        found.append(total)
    rest = [n for n in range(a) if n != b or n > 1]
    return found, first(a, b=b), derived_id(a, b), (*rest, a == b), min(a, b), a or b, True
"""


def changes_of(folder, source):
    (folder / "engine.py").write_text(source)
    return changes.possible(folder, ["engine.py"])


def judge(folder, before, after, **limits):
    """Return the verdict on a change of `ENGINE`, and the cases that ran with it."""
    (folder / "toy.py").write_text(SUITE)
    (change,) = (c for c in changes_of(folder, ENGINE) if (c.before, c.after) == (before, after))
    measurement = Measurement(Suite(folder, "toy"), {1: change})
    measurement._suite = replace(measurement._suite, **limits)
    (folder / "ran").write_text("")
    return dict(measurement.verdicts())[1], (folder / "ran").read_text().split()


@pytest.mark.slow
def test_a_change_runs_where_it_makes_a_difference_until_a_case_fails(tmp_path):
    verdict, ran = judge(tmp_path, "count >= 10", "count > 10")
    assert verdict.affected == 2
    assert verdict.case in ("ten", "again")
    assert ran == [verdict.case, verdict.case], "with the change, and then without it"
    assert (tmp_path / "engine.py").read_text() == ENGINE
    assert not list(tmp_path.rglob("engine*.pyc"))


@pytest.mark.slow
def test_changes_that_share_a_pass_get_their_own_verdicts(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.mutants.measurement.FIRST_SECONDS", 0)
    (tmp_path / "toy.py").write_text(SUITE)
    by_text = {change.after: change for change in changes_of(tmp_path, ENGINE)}
    drawn = {1: by_text["count > 10"], 2: by_text["items and False"]}
    verdicts = dict(Measurement(Suite(tmp_path, "toy"), drawn).verdicts())
    assert verdicts == {1: Verdict(2, "ten", "ten"), 2: Verdict(affected=1)}


@pytest.mark.slow
def test_a_change_that_no_case_reaches_is_missed(tmp_path):
    assert judge(tmp_path, "count + 1", "count") == (Verdict(affected=0), [])


@pytest.mark.slow
def test_a_difference_during_the_import_affects_all_cases(tmp_path):
    verdict, _ = judge(tmp_path, "count * 2", "count")
    assert verdict == Verdict(affected=6, case="size", failure="size")


@pytest.mark.slow
def test_an_endless_loop_is_noticed_by_its_cpu_time(tmp_path):
    verdict, _ = judge(tmp_path, "items.pop()", "pass", spare_seconds=0.1)
    assert verdict == Verdict(affected=1, case="drain", failure=child.ENDLESS)


@pytest.mark.slow
def test_a_blocked_process_is_not_noticed(tmp_path):
    verdict, _ = judge(tmp_path, "done.set()", "pass", timeout=0.3)
    assert verdict == Verdict(affected=1, doubt="no result within 0.3 s")


def load(modules, noted=None):
    names = {probes.NAME: noted}
    exec(marshal.loads(modules["engine"]), names)
    return names["compute"]


def result_of(function, *arguments):
    try:
        return function(*arguments)
    except UnboundLocalError as error:
        return error


def test_probes_keep_the_behaviour_and_note_each_change_that_alters_it(tmp_path):
    possible = dict(enumerate(changes_of(tmp_path, ALL_KINDS)))
    noted = probes.Probes()
    probed = load(compiling.probed(tmp_path, possible), noted)
    changed = {n: load(compiling.changed(tmp_path, change)) for n, change in possible.items()}
    plain = {}
    exec(ALL_KINDS, plain)
    ever_altered = set()
    for arguments in [(0, 0), (-1, 1), (1, 1), (1, 2), (3, 0), (3, 1), (3, 2)]:
        expected = plain["compute"](*arguments)
        assert probed(*arguments) == expected
        altered = {n for n, own in changed.items() if result_of(own, *arguments) != expected}
        assert altered <= noted.take() < possible.keys()
        ever_altered |= altered
    assert ever_altered == possible.keys()
    methods = {change.edit.probe.method for change in possible.values()}
    assert methods == {"reached", "condition", "bound", "term", "argument", "elements"}


def test_logging_texts_and_annotations_are_not_changed(tmp_path):
    source = """
LIMIT = 1 + 2

@cached(size=1 + 2)
def run(a: int | None, b: bool = True) -> int | None:
    text: str | None = f"{a + 1} calls" + ("s" if a > 1 else "")
    log.info("%s", a + 1)
    if a > 1:
        _log.warning("many")
        text += " or more"
    assert a > 0
    failure = replace(failure, note=a + b, message="it has failed")
    is_number = isinstance(a, int | float)
    query = "SELECT 1 FROM call" + condition
    raise Refused(a + 1)
"""
    found = [(change.line, change.after) for change in changes_of(tmp_path, source)]
    assert found == [(14, "'SELECT 1 FROM call'")]


def test_only_optional_arguments_are_lost(tmp_path):
    source = (
        "class Message:\n  id: str\n  hops: int = 0\ndef make():\n  return Message(id=a, hops=b)"
    )
    assert [change.after for change in changes_of(tmp_path, source)] == ["Message(id=a)"]


def test_a_larger_draw_begins_with_the_smaller_one():
    possible = range(100)
    small = draw(possible, 7, range(1, 6))
    assert small.items() < draw(possible, 7, range(1, 11)).items()
    assert small != draw(possible, 8, range(1, 6))
    with pytest.raises(SystemExit, match="no change 0"):
        draw(possible, 7, [0])


def report_on(folder, *afters, suites):
    """Return the lines of the report on some changes of `ENGINE`."""
    (folder / "test_toy.py").write_text(TESTS)
    by_text = {(own.function, own.after): own for own in reversed(changes_of(folder, ENGINE))}
    drawn = {number: by_text[after] for number, after in enumerate(afters, 1)}
    return "\n".join(measure(suites, drawn)).splitlines()


def written_tests(folder, *arguments, **limits):
    options = ("--disable-plugin-autoload", "-ptimeout")
    return Suite(folder, stages.WRITTEN, (*options, *arguments, "test_toy.py"), **limits)


@pytest.mark.slow
def test_written_tests_get_the_changes_that_the_seeds_miss(tmp_path, monkeypatch):
    for module in ("__main__", "stages"):
        monkeypatch.setattr(f"tests.mutants.{module}.SEEDS", "toy")
    (tmp_path / "toy.py").write_text(SUITE)
    suites = [Suite(tmp_path, "toy"), written_tests(tmp_path)]
    drawn = ("double", "count"), ("drain", "items and False"), ("unused", "count")
    lines = report_on(tmp_path, *drawn, suites=suites)
    assert [line for line in lines if line.startswith(("   noticed", "   SURVIVED", "left"))] == [
        "   noticed by size: size",
        "left: 2 3",
        "   noticed by test_toy.py::test_drained: AssertionError: assert [1] == []",
        "left: 3",
        "   SURVIVED: no seed and no test reaches it with values for which it makes a difference",
    ]
    assert any(line.startswith("5 pass without a change, 1 are skipped") for line in lines)
    assert any("not counted" in line and "test_broken" in line for line in lines)
    assert lines[-6:] == [
        "noticed 2 of 3 changes (67%)",
        "      1  noticed by the simulation",
        "      1  noticed by written tests",
        "      0  survived: reached, but nothing fails",
        "      1  survived: not reached",
        "      0  survived: undecided",
    ]


@pytest.mark.slow
def test_a_test_that_also_fails_alone_without_the_change_notices_nothing(tmp_path):
    lines = report_on(tmp_path, ("price", "count > 10"), suites=[written_tests(tmp_path)])
    assert "noticed 0 of 1 changes (0%)" in lines


@pytest.mark.slow
def test_a_test_that_waits_forever_fails_at_its_limit(tmp_path):
    suite = written_tests(tmp_path, "-kwait", spare_seconds=0.3)
    lines = report_on(tmp_path, ("wait", "pass"), suites=[suite])
    assert any("noticed by test_toy.py::test_wait: Failed: Timeout" in line for line in lines)


def test_the_stages_name_existing_parts_and_folders():
    _, *written = stages.choose(ROOT, None, includes_slow=True)
    for argument in {argument for suite in written for argument in suite.arguments}:
        option, _, value = argument.rpartition("=")
        if option == "--part":
            assert value in (parts.QUICK, *parts.SLOW_PARTS)
        elif not value.startswith("-"):
            assert (ROOT / value).is_dir()


@pytest.mark.parametrize("includes_slow", [False, True])
def test_the_cases_are_the_seeds_of_the_tests(includes_slow):
    groups = [group.values for group in test_flows.groups() if includes_slow or not group.marks]
    tested = {f"{own.name} {seed}" for own, numbers in groups for seed in numbers}
    assert seeds.cases(includes_slow=includes_slow).keys() == tested


def test_a_known_fault_is_no_broken_law(monkeypatch):
    violations = [Violation("late call", ""), Violation("wrong input", "")]
    fault = KnownFault("lateness", "", lambda found, _: found == violations[0], "flows", 0)
    monkeypatch.setattr(known_faults, "FAULTS", (fault,))
    monkeypatch.setattr(report, "simulate", lambda flow: Outcome(flow, violations=violations))
    assert seeds.cases(includes_slow=False)["flows 0"]() == ["wrong input"]


def test_the_population_names_existing_files_once():
    assert [file for file in population.FILES if not (ROOT / file).is_file()] == []
    assert len(set(population.FILES)) == len(population.FILES)


@pytest.mark.slow
def test_each_module_of_the_population_compiles_with_all_its_probes():
    possible = changes.possible(ROOT, population.FILES)
    assert len(compiling.probed(ROOT, dict(enumerate(possible)))) == len(population.FILES)
    assert all(ast.dump(own.edit.before) != ast.dump(own.edit.after) for own in possible)

"""The command that measures the simulation, tried on a small engine."""

import ast
import marshal
from dataclasses import replace

import pytest

from tests.mutants import changes, child, compiling, population, probes, suite
from tests.mutants.__main__ import ROOT, describe, draw, summary
from tests.mutants.child import Suite
from tests.mutants.measurement import Measurement, Verdict
from tests.simulation import known_faults, report, test_flows
from tests.simulation.course import Outcome
from tests.simulation.known_faults import KnownFault
from tests.simulation.laws import Violation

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

def cases(includes_slow):
    return {
        "few": lambda: expect(engine.price(1) == 2, "few"),
        "broken": lambda: expect(engine.price(10) == 0, "broken"),
        "ten": lambda: expect(engine.price(10) == 1, "ten"),
        "again": lambda: expect(engine.price(10) == 1, "again"),
        "drain": lambda: engine.drain([1]) or [],
        "wait": lambda: engine.wait() or [],
        "size": lambda: expect(engine.SIZE == 8, "size"),
    }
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


def test_a_change_runs_where_it_makes_a_difference_until_a_new_law_is_broken(tmp_path):
    verdict, ran = judge(tmp_path, "count >= 10", "count > 10")
    assert verdict == Verdict(affected=3, case="ten", law="ten")
    assert ran == ["broken", "ten"]
    assert (tmp_path / "engine.py").read_text() == ENGINE
    assert not list(tmp_path.rglob("engine*.pyc"))


def test_changes_that_share_a_pass_get_their_own_verdicts(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.mutants.measurement.FIRST_CASES", 0)
    (tmp_path / "toy.py").write_text(SUITE)
    by_text = {change.after: change for change in changes_of(tmp_path, ENGINE)}
    drawn = {1: by_text["count > 10"], 2: by_text["items and False"]}
    verdicts = dict(Measurement(Suite(tmp_path, "toy"), drawn).verdicts())
    assert verdicts == {1: Verdict(affected=3, case="ten", law="ten"), 2: Verdict(affected=1)}


def test_a_change_that_no_case_reaches_is_missed(tmp_path):
    assert judge(tmp_path, "count + 1", "count") == (Verdict(affected=0), [])


def test_a_difference_during_the_import_affects_all_cases(tmp_path):
    verdict, _ = judge(tmp_path, "count * 2", "count")
    assert verdict == Verdict(affected=7, case="size", law="size")


def test_an_endless_loop_is_noticed_by_its_cpu_time(tmp_path):
    verdict, _ = judge(tmp_path, "items.pop()", "pass", spare_seconds=0.1)
    assert verdict == Verdict(affected=1, case="drain", law=child.ENDLESS)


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


def test_the_report_names_the_change_and_its_seed(tmp_path):
    (change,) = changes_of(tmp_path, "def add(a):\n  return a + 1")
    noticed = Verdict(3, "flows 7", "missing call")
    assert list(describe(5, change, noticed)) == [
        "5. engine.py:2 in add",
        "   - a + 1",
        "   + a",
        "   noticed by flows 7: missing call",
    ]
    assert list(summary([noticed, Verdict(0), Verdict(2), Verdict(2, doubt="blocked")])) == [
        "noticed 1 of 4 changes",
        "      1  missed: no law is broken",
        "      1  missed: not reached",
        "      1  missed: undecided",
        "      1  noticed: broken law",
    ]


@pytest.mark.parametrize("includes_slow", [False, True])
def test_the_cases_are_the_seeds_of_the_tests(includes_slow):
    groups = [group.values for group in test_flows.groups() if includes_slow or not group.marks]
    tested = {f"{own.name} {seed}" for own, seeds in groups for seed in seeds}
    assert suite.cases(includes_slow=includes_slow).keys() == tested


def test_a_known_fault_is_no_broken_law(monkeypatch):
    violations = [Violation("late call", ""), Violation("wrong input", "")]
    fault = KnownFault("lateness", "", lambda found, _: found == violations[0], "flows", 0)
    monkeypatch.setattr(known_faults, "FAULTS", (fault,))
    monkeypatch.setattr(report, "simulate", lambda flow: Outcome(flow, violations=violations))
    assert suite.cases(includes_slow=False)["flows 0"]() == ["wrong input"]


def test_the_population_names_existing_files_once():
    assert [file for file in population.FILES if not (ROOT / file).is_file()] == []
    assert len(set(population.FILES)) == len(population.FILES)


@pytest.mark.slow
def test_each_module_of_the_population_compiles_with_all_its_probes():
    possible = changes.possible(ROOT, population.FILES)
    assert len(compiling.probed(ROOT, dict(enumerate(possible)))) == len(population.FILES)
    assert all(ast.dump(own.edit.before) != ast.dump(own.edit.after) for own in possible)

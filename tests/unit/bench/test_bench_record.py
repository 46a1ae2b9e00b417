"""The record of a benchmark, of which parts are measured again."""

import json

from tests.bench import run as bench
from tests.bench.figures import Figures
from tests.bench.options import Options
from tests.bench.report import with_tables
from tests.bench.tables import run as summary


def test_one_part_replaces_only_its_own_figures(tmp_path, monkeypatch):
    record, values = tmp_path / "speed.json", {"startup": 1.0, "idle": 1.0, "waits": 1.0}
    monkeypatch.setattr(bench, "QUIET", 0.0)
    monkeypatch.setattr(
        bench, "measure_part", lambda name, _options: Figures({f"{name}/time": values[name]}, {})
    )
    monkeypatch.setattr(
        bench, "PARTS", {name: part for name, part in bench.PARTS.items() if name in values}
    )
    whole = bench.run(["startup", "idle", "waits"], Options(), record)

    values["idle"] = 2.0
    monkeypatch.setattr(bench, "machine", lambda: "another machine")
    results = bench.run(["idle"], Options(), record)

    assert results == json.loads(record.read_text())
    assert results["figures"] == {"startup/time": 1.0, "idle/time": 2.0, "waits/time": 1.0}
    assert results["machine"] == whole["machine"]
    assert "Measured separately: `idle`" in summary(results)
    assert "another machine" in summary(results)
    assert "Measured separately" not in summary(whole)


def test_a_table_names_the_machine_commit_and_method_of_its_own_figures(tmp_path, monkeypatch):
    record = tmp_path / "speed.json"
    monkeypatch.setattr(bench, "QUIET", 0.0)
    monkeypatch.setattr(bench, "measure_part", lambda _name, _options: Figures({}, {}))

    def measure(names, era, options):
        parts = {
            name: bench.PARTS[name]._replace(method=(f"{era} method",))
            for name in ("idle", "waits", "endurance")
        }
        monkeypatch.setattr(bench, "PARTS", parts)
        monkeypatch.setattr(bench, "machine", lambda: f"{era} machine, 8 GB")
        monkeypatch.setattr(bench, "code", lambda: f"{era} commit")
        return bench.run(names, options, record)

    def below(table, results):
        return with_tables(f"<!-- bench: {table} -->\n<!-- end -->", results).split("\n\n", 1)[1]

    measure(["idle", "waits", "endurance"], "old", Options())
    results = measure(["idle"], "new", Options(seconds=1.0))
    old = "` on old machine; old commit.\n\n- old method\n<!-- end -->"
    assert below("waits", results) == f"`make bench BENCH=waits{old}"
    assert below("idle", results) == f"`make bench BENCH=idle SECONDS=1{old.replace('old', 'new')}"

    results = measure(["idle", "waits"], "newest", Options())
    assert below("endurance", results) == f"`make bench BENCH=endurance{old}"


def test_only_figures_measured_under_load_are_marked_doubtful():
    part = {"seconds": 1, "others, % of all cpus": 1.0}
    busy = {**part, "others, % of all cpus": 80.0, "date": "today", "machine": "this machine"}
    reported = bench._new_record(Options()) | {
        "minutes": 1.0,
        "parts": {"idle": part, "waits": busy},
    }
    assert "Before each part, other programs used at most 1 % of the CPU time." in summary(reported)
    assert (
        "`waits` on today; this machine.\nOther programs used 80 % of the CPU time before `waits`, so"
        in summary(reported)
    )


def test_a_figure_with_a_failed_round_still_counts_as_measured():
    reported = bench._new_record(Options()) | {
        "minutes": 1.0,
        "figures": {"race/a": [1.0]},
        "failures": {"race/a": "late", "race/b": "late"},
    }
    assert summary(reported).endswith(
        "- race/a failed in some rounds; the others count.\n- Not measured: race/b (late)."
    )


def test_a_whole_run_keeps_the_parts_that_it_does_not_measure(tmp_path, monkeypatch):
    record = tmp_path / "speed.json"
    monkeypatch.setattr(bench, "QUIET", 0.0)
    monkeypatch.setattr(
        bench, "measure_part", lambda name, _options: Figures({f"{name}/x": 1.0}, {})
    )
    monkeypatch.setattr(bench, "PARTS", {name: bench.PARTS[name] for name in ("idle", "endurance")})
    for names in (["idle"], ["endurance"], ["idle"]):
        results = bench.run(names, Options(), record)
    assert results["figures"] == {"idle/x": 1.0, "endurance/x": 1.0}
    assert "Measured separately: `endurance`" in summary(results)

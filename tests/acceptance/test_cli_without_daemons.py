"""The command line without daemons: recipes, listings, errors, exit codes, formats."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.servers.ports import free_port
from tests.support.command import ROOT, Command

RECIPE = """\
version: 1
network: shop
processors:
  parse:
    source: {code: "def rows(text): return text.split()"}
    sockets: {rows: rows}
  store:
    source: {code: "def save(row, left=None): return row"}
    cpus: 2
    sockets: {save: save}
plugs:
  - parse.rows -> store.save
"""


@pytest.mark.slow
def test_plan_then_apply_then_nothing_to_do(fresh: Command) -> None:
    assert fresh("plan", "-", "--exit-code", stdin=RECIPE).code == 9
    fresh.ok("apply", "-", stdin=RECIPE)
    again = fresh("plan", "-", "--exit-code", stdin=RECIPE)
    assert again.code == 0
    assert "nothing to change" in again.out
    assert "nothing to change" in fresh.ok("apply", "-", stdin=RECIPE).err


@pytest.mark.slow
def test_tree_shows_containment_and_upstream_objects(shop: Command) -> None:
    drawn = shop.ok("tree", "shop").out
    assert "├─ parse " in drawn
    assert "│  └─ parse.rows" in drawn
    assert "│     └─ → store.save" in drawn
    assert "   └─ store.save" in drawn
    assert shop.ok("tree", "-L", "2", "-o", "name").out.splitlines() == [
        "network/shop",
        "processor/shop/parse",
        "processor/shop/store",
    ]
    users = json.loads(shop.ok("tree", "--users", "proc/store", "-o", "json").out)
    assert [item["name"] for item in users["items"]] == [
        "store",
        "store.save",
        "parse.rows-store.save",
        "parse.rows",
    ]
    assert shop("tree", "proc/nowhere").code == 4


@pytest.mark.slow
def test_a_stale_plan_is_refused(fresh: Command, tmp_path: Path) -> None:
    fresh.ok("apply", "-", stdin=RECIPE)
    saved = tmp_path / "plan.json"
    fresh.ok("plan", "-", "--out", str(saved), stdin=RECIPE.replace("cpus: 2", "cpus: 3"))
    fresh.ok("scale", "parse=2")
    stale = fresh("apply", "--plan", str(saved))
    assert stale.code == 5
    assert "changed since the plan" in stale.err
    assert fresh.ok("show", "proc", "store", "-o", "json").json["spec"]["concurrency"] == 2


@pytest.mark.slow
def test_saved_plan_is_applied(fresh: Command, tmp_path: Path) -> None:
    saved = tmp_path / "plan.json"
    fresh.ok("plan", "-", "--out", str(saved), stdin=RECIPE)
    fresh.ok("apply", "--plan", str(saved), "-y")
    assert fresh.ok("ls", "proc", "-o", "name").out == "parse\nstore\n"


@pytest.mark.slow
def test_export_is_a_recipe_that_changes_nothing(shop: Command) -> None:
    text = shop.ok("export").out
    assert shop("plan", "-", "--exit-code", stdin=text).code == 0
    assert shop.ok("diff", "-", stdin=text).out == ""


@pytest.mark.slow
def test_diff_shows_both_sides(shop: Command) -> None:
    text = shop.ok("diff", "-", stdin=RECIPE.replace("cpus: 2", "cpus: 5")).out
    assert "-concurrency: 2\n+concurrency: 5\n" in text


@pytest.mark.slow
def test_all_recipe_errors_are_reported_at_once(fresh: Command) -> None:
    bad = "version: 1\nnetwork: x\nprocessors:\n  a: {sorce: 1, cpus: many}\n  b: {cpus: -1}\n"
    answer = fresh("apply", "-", stdin=bad)
    assert answer.code == 10
    assert "stdin:4:" in answer.err
    assert "stdin:5:" in answer.err
    problems = json.loads(fresh("apply", "-", "-o", "json", stdin=bad).err)["error"]["problems"]
    assert len(problems) >= 3
    assert all(problem["line"] for problem in problems)
    assert fresh.ok("ls", "networks", "-o", "name").out == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind",
    [
        "networks",
        "nodes",
        "agents",
        "schedulers",
        "proc",
        "so",
        "tasks",
        "pl",
        "q",
        "dep",
        "w",
        "calls",
        "runs",
        "events",
        "sc",
    ],
)
def test_every_kind_is_listed_as_table_and_as_document(shop: Command, kind: str) -> None:
    shop.ok("ls", kind, "-o", "wide")
    document = shop.ok("ls", kind, "-o", "json").json
    assert document["version"] == 1
    assert isinstance(document["items"], list)


@pytest.mark.slow
def test_all_output_formats_have_the_same_content(shop: Command) -> None:
    document = shop.ok("ls", "so", "-o", "json").json
    assert yaml.safe_load(shop.ok("ls", "so", "-o", "yaml").out) == document
    lines = shop.ok("ls", "so", "-o", "jsonl").out.splitlines()
    assert [json.loads(line) for line in lines] == document["items"]
    assert shop.ok("ls", "so", "-o", "name").out.split() == ["parse.rows", "store.save"]


def test_a_network_as_the_indented_tree(shop: Command) -> None:
    lines = shop.ok("ls", "network", "shop").out.splitlines()
    assert lines[0] == "network::shop"
    assert lines[1].startswith("  node::")
    assert "        processor::parse" in lines
    assert "                 function::rows" in lines
    assert "                      plug::parse.rows-store.save" in lines
    assert "                        target::store.save" in lines


@pytest.mark.slow
def test_flags_before_and_after_the_verb_mean_the_same(shop: Command) -> None:
    assert shop.ok("-o", "name", "ls", "so").out == shop.ok("ls", "so", "-o", "name").out
    assert shop.ok("ls", "socket", "parse.rows").out == shop.ok("show", "so/parse.rows").out


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "code", "expected"),
    [
        (("lss",), 2, "Did you mean 'ls'"),
        (("ls", "procesors"), 2, 'did you mean "processors"'),
        (("show", "proc", "prase"), 4, 'did you mean "parse"'),
        (("show", "socket", "parse.row"), 4, 'did you mean "parse.rows"'),
        (("show", "proc"), 2, "which processor?"),
        (("stop", "prase"), 4, 'did you mean "parse"'),
        (("scale", "parse"), 2, 'expected PROCESSOR=N, got "parse"'),
        (("scale", "parse=lots"), 2, 'invalid concurrency "lots"'),
        (("scale", "parse=1", "parse=2"), 2, "twice"),
        (("call", "parse.rows", "{"), 2, "not JSON"),
        (("call", "parse.rows", "NaN"), 2, "not JSON"),
        (("send", "nothing.there", "1"), 4, "not found"),
        (("delete", "network", "shop"), 2, "-y"),
        (("apply", "/nowhere.yaml"), 2, "cannot read"),
        (("apply",), 2, "no app or recipe given"),
        (("ls", "proc", "-o", "xml"), 2, "xml"),
        (("queue", "peek", "shop.parse.rowz"), 4, 'did you mean "shop.parse.rows"'),
        (("result", "abc"), 4, "not found"),
        (("wait", "proc", "parse", "--for", "rain"), 2, "invalid condition"),
        (("completion", "tcsh"), 2, "unsupported shell"),
        (("add", "plug", "parse.rows", "parse.rows"), 10, ""),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, tuple) else "",
)  # fmt: skip
def test_errors_give_the_cause_and_the_remedy(
    shop: Command, words: tuple[str, ...], code: int, expected: str
) -> None:
    answer = shop(*words)
    assert answer.code == code, answer
    assert answer.out == ""
    assert answer.err.startswith("error: ")
    assert expected in answer.err
    assert "Traceback" not in answer.err


def test_error_is_json_when_json_output_is_requested(shop: Command) -> None:
    answer = shop("show", "proc", "prase", "-o", "json")
    assert json.loads(answer.err)["error"] == {
        "code": 4,
        "kind": "NotFound",
        "message": 'processor "prase" not found (did you mean "parse"?)',
        "hint": json.loads(answer.err)["error"]["hint"],
        "object": "processor/prase",
        "near": "parse",
    }


@pytest.mark.slow
def test_unreachable_database_gives_a_one_line_error(fresh: Command) -> None:
    url = f"postgresql://me:secret@127.0.0.1:{free_port()}/none"
    answer = fresh("ls", "proc", FLOWCTL_STATE=url)
    assert answer.code == 7
    assert answer.err.startswith("error: ")
    assert "Traceback" not in answer.err
    assert "secret" not in answer.err


@pytest.mark.slow
def test_listings_work_with_an_unreachable_broker(fresh: Command) -> None:
    fresh.ok("apply", "-", stdin=RECIPE)
    url = f"amqp://guest:guest@127.0.0.1:{free_port()}/%2f"
    answer = fresh("ls", "queues", FLOWCTL_BROKER=url)
    assert answer.code == 0, answer
    assert "?" in answer.out


@pytest.mark.slow
def test_read_only_refuses_writes_and_shows_the_rest(shop: Command) -> None:
    assert shop("scale", "parse=3", FLOWCTL_READONLY="1").code == 6
    assert (
        shop("apply", "-", stdin=RECIPE.replace("cpus: 2", "cpus: 9"), FLOWCTL_READONLY="1").code
        == 6
    )
    assert shop("ls", "proc", FLOWCTL_READONLY="1").code == 0


@pytest.mark.slow
def test_a_closed_pipe_is_quiet(shop: Command) -> None:
    script = f"{sys.executable} -m flowctl ls so -o json | true; echo ${{PIPESTATUS[0]}}"
    done = subprocess.run(
        ["bash", "-c", script],
        cwd=ROOT,
        env=shop.environment,
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.strip() in ("141", "0")
    assert done.stderr == ""


@pytest.mark.slow
def test_piped_output_is_coloured_only_on_request(shop: Command) -> None:
    assert "\x1b" not in shop.ok("ls", "proc").out
    assert "\x1b" in shop.ok("ls", "proc", "--color", "always").out
    assert "\x1b" in shop("ls", "proc", FORCE_COLOR="1").out


@pytest.mark.slow
def test_add_and_delete_single_objects(fresh: Command) -> None:
    code = "def up(text):\n    return text.upper()\n"
    fresh.ok("-n", "mine", "add", "proc", "case", "--code", "-", "--socket", "up", stdin=code)
    fresh.ok("add", "socket", "case.again", "--task", "up", "--interval", "1h")
    fresh.ok("add", "plug", "case.up", "case.again", "--allow-cycle")
    assert fresh.ok("ls", "so", "-o", "name").out == "case.again\ncase.up\n"
    assert fresh("add", "socket/case.again", "--task", "up").code == 5
    fresh.ok("update", "socket", "case.again", "--no-schedule")
    assert fresh.ok("ls", "sc", "-o", "name").out == ""
    fresh.ok("update", "proc", "case", "--cpus", "4", "--env", "A=1")
    spec = fresh.ok("show", "proc", "case", "-o", "json").json["spec"]
    assert (spec["concurrency"], spec["env"], spec["source"]["code"]) == (4, {"A": "1"}, code)
    fresh.ok("delete", "plug", "case.up-case.again", "-y")
    fresh.ok("delete", "so/case.again", "-y")
    fresh.ok("delete", "proc", "case", "-y")
    assert fresh.ok("ls", "so", "-o", "name").out == ""
    fresh.ok("delete", "net", "mine", "-y")
    assert fresh.ok("ls", "net", "-o", "name").out == ""


@pytest.mark.slow
def test_other_code_keeps_the_module_and_the_class(fresh: Command) -> None:
    code = "class Case:\n    def up(self, text):\n        return text.upper()\n"
    add = ("-n", "mine", "add", "proc", "to-case", "--code", "-", "--socket", "up")
    fresh.ok(*add, stdin=code.replace("class Case:", "if True:").replace("self, ", ""))
    fresh.ok("update", "proc", "to-case", "--code", "-", "--module", "to_case:Case", stdin=code)
    fresh.ok("update", "proc", "to-case", "--code", "-", stdin=code.replace("upper", "title"))
    source = fresh.ok("show", "proc", "to-case", "-o", "json").json["spec"]["source"]
    assert (source["module"], "title" in source["code"]) == ("to_case:Case", True)


@pytest.mark.slow
def test_one_failing_object_does_not_stop_the_others(fresh: Command) -> None:
    fresh.ok("apply", "-", stdin=RECIPE)
    answer = fresh("pause", "parse", "nobody", "store")
    assert answer.code == 3
    assert 'error: processor "nobody" not found' in answer.err
    items = fresh.ok("ls", "proc", "-o", "json").json["items"]
    assert [item["desired"] for item in items] == ["paused", "paused"]
    assert fresh("pause", "nobody", "noone").code == 4


@pytest.mark.slow
def test_delete_does_not_lose_queued_messages(fresh: Command) -> None:
    fresh.ok("apply", "-", stdin=RECIPE)
    fresh.ok("send", "parse.rows", '"a b"')
    refused = fresh("delete", "network", "shop", "-y")
    assert refused.code == 5
    assert "1 message waits" in refused.err
    assert fresh("delete", "so", "parse.rows", "-y").code == 5
    fresh.ok("delete", "so", "parse.rows", "-y", "--force")
    fresh.ok("delete", "network", "shop", "-y", "--purge")


@pytest.mark.slow
def test_queues_can_be_inspected_and_modified(fresh: Command) -> None:
    fresh.ok("apply", "-", stdin=RECIPE)
    ids = fresh.ok("send", "parse.rows", "-", "--each", stdin='"a"\n"b"\n"c"\n').out.split()
    assert len(ids) == 3
    for _ in range(2):
        items = fresh.ok("queue", "peek", "parse.rows", "-o", "json").json["items"]
        assert [(item["id"], item["body"]) for item in items] == list(zip(ids, "abc", strict=True))
    fresh.ok("queue", "rm", "parse.rows", ids[1][:12])
    fresh.ok("queue", "move", "parse.rows", "store.save", ids[2])
    depth = {q["name"]: q["ready"] for q in fresh.ok("ls", "q", "-o", "json").json["items"]}
    assert depth["shop.parse.rows"] == 1
    assert depth["shop.store.save"] == 1
    assert fresh("queue", "purge", "store.save").code == 2
    assert "1 message removed" in fresh.ok("queue", "purge", "store.save", "-y").err


@pytest.mark.slow
def test_database_commands(fresh: Command) -> None:
    fresh.ok("db", "init")
    assert "schema" in fresh.ok("db", "check").err
    fresh.ok("apply", "-", stdin=RECIPE)
    dump = fresh.ok("db", "json").json
    assert dump["kind"] == "database"
    assert len(dump["tables"]["network"]) == 1
    assert fresh("db", "drop").code == 2
    fresh.ok("db", "drop", "-y")
    assert fresh.ok("ls", "net", "-o", "name").out == ""


@pytest.mark.slow
def test_settings_show_their_source(fresh: Command) -> None:
    items = fresh("config", "view", "-o", "json", FLOWCTL_LOG_LEVEL="debug").json["items"]
    assert {
        "setting": "log_level",
        "value": "debug",
        "from": "environment FLOWCTL_LOG_LEVEL",
    } in items
    assert fresh.ok("config", "path").out.strip() == str(fresh.home / "config.toml")
    assert str(fresh.home) in fresh.ok("info").out
    assert fresh.ok("version").out == fresh.ok("--version").out


def test_passwords_are_never_shown(fresh: Command) -> None:
    url = "postgresql://me:s3cret@127.0.0.1/db"
    for words in (("config", "view"), ("info",), ("config", "view", "-o", "json")):
        answer = fresh(*words, FLOWCTL_STATE=url)
        assert "s3cret" not in answer.out + answer.err


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_scripts(fresh: Command, shell: str) -> None:
    assert "flowctl" in fresh.ok("completion", shell).out


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("flowctl sta", {"status", "start"}),
        ("flowctl stop pa", {"parse"}),
        ("flowctl show proc st", {"store"}),
        ("flowctl show processor/pa", {"processor/parse"}),
        ("flowctl call store.", {"store.save"}),
    ],
)
@pytest.mark.slow
def test_names_complete_in_the_shell(shop: Command, line: str, offered: set[str]) -> None:
    words = {"COMP_WORDS": line, "COMP_CWORD": str(len(line.split()) - 1)}
    answer = shop(_FLOWCTL_COMPLETE="complete_bash", **words)
    assert set(answer.out.split()) == offered, answer


@pytest.mark.slow
def test_status_without_daemons_is_unhealthy_and_gives_the_reason(shop: Command) -> None:
    answer = shop("status")
    assert answer.code == 8
    assert "no active scheduler" in answer.out
    assert shop("status", "-o", "json").json["healthy"] is False
    assert "no running agent" in shop.ok("why", "parse").out


@pytest.mark.slow
def test_doctor_checks_everything(shop: Command) -> None:
    grades = {
        item["check"]: item["grade"] for item in shop.ok("doctor", "-o", "json").json["items"]
    }
    assert grades["database"] == grades["broker"] == grades["pair"] == "ok"


@pytest.mark.slow
def test_units_are_written_below_a_root(fresh: Command, tmp_path: Path) -> None:
    programs = Path(sys.executable).parent
    assert (programs / "agentd").exists(), "make install first"
    fresh.ok("service", "install", "--root", str(tmp_path))
    text = (tmp_path / "etc/systemd/system/flowctl-agentd.service").read_text()
    assert f"ExecStart={programs}/agentd" in text
    fresh.ok("service", "uninstall", "--root", str(tmp_path))
    assert list((tmp_path / "etc/systemd/system").iterdir()) == []

"""What scripts read: the JSON keys of earlier releases, and CSV from every command."""

import csv
import io
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.cli.app import run
from tests.support.command import Command
from tests.surface.listing import json_keys, options, released_names
from tests.surface.running import start_sample

NODES = """
network: nodes
processors:
  g: {type: gate, source: {code: "def f(x): return True"}, sockets: {f: f}}
  d: {type: data, sockets: {euro: {json: {rate: 2}}}}
plugs: [d.euro -> g.f]
"""
SHOP = 'network: shop\nprocessors: {p: {source: {code: "def f(x): return x"}, sockets: {f: f}}}\n'
ROWS = """
status
info
version
doctor
config view
explain processors.retry
explain exits
ls processors
get processor surface/p
show processor surface/p
describe network surface
tree surface
top
top processors
alerts ls
alerts rules
why surface/p
logs
logs p --grep ValueError
errors ls
errors explain
errors show FAILED
trace FAILED
find 4711
errors retry FAILED
replay FAILED
history
queue ls
queue trash
schedule ls
schedule pause surface/p.tick
schedule resume surface/p.tick
schedule fire surface/p.tick
schedule backfill surface/p.tick --from 2h
periods surface/p.tick
schedule set surface/p.tick --every 2h
schedule rm surface/p.tick
task ls
task functions shop.py
call surface/p.one {"a":1,"b":[2]}
call surface/p.one 7
call surface/p.one 7 --each
call surface/p.one|surface/p.one 7 --async
call surface/p.one 7 --async
result LAST --wait
plan shop.yaml
diff shop.yaml
apply shop.yaml -y
run shop.yaml --local --input p.f=1
try shop.yaml --input p.f=1
gate ls
gate open nodes/g
gate close nodes/g
data ls nodes/d
data emit nodes/d
data add nodes/d usd --json shop.json
gate show nodes/g
add network more
add processor p --code shop.py --socket f --concurrency 0 -n more
add processor q --code shop.py --concurrency 0 -n more
add socket q.f --task f -n more
add socket q.g --task f -n more
add plug q.f p.f -n more
scale more/p=1
add deployment p --agent AGENT -n more
update processor more/q --timeout 30s
update socket more/q.g --interval 10m
update plug more/q.f-p.f --target q.g
send more/q.f 7
queue peek more/q.f
queue rm more/q.f LAST
send more/q.f|more/q.g 7
cancel LAST
queue purge more/q.f -y
queue retry more/q.f
queue move more/q.f more/q.g
scale surface/p=2
pause surface/p
resume surface/p
stop surface/p
start surface/p
restart surface/p
lock processor surface/p
unlock processor surface/p
secret ls
secret reencrypt
user ls
whoami
agent drain AGENT
agent resume AGENT
context ls
context show default
gc --dry-run
versions surface
restore surface@1 --dry-run
library add kept surface/p --description x
library ls
library search kept
library show kept
library insert kept --into more --as r
library update more/r
library delete kept -y
copy processor more/q s -n more
rename processor more/s t
copy network more other
rename network other another
db init
db migrate
db check
service status
token add reader
token ls
store set database
store ls
alerts set rules.toml
alerts set-channel chat
alerts channels
alerts rm-channel chat
"""
"""Commands that print data, in an order in which each can succeed. LAST is the last ID that was printed."""
OTHER = {
    "alerts", "errors",  # the same as their `ls`
    "ui", "demo", "dev", "edit", "task edit",  # need a terminal
    "approve", "reject",  # need a waiting call
    "alerts test",  # needs a channel
    "rollout status", "rollout promote", "rollout abort",  # need a canary
    "serve", "backup", "recover", "db dump", "db load", "token rm",
    "graph", "help", "completion", "config path", "task code", "update task", "db json", "export",
    "events", "listen",  # have no end
    "import",  # prints a recipe
    "report", "init",  # write files
    "up", "down", "delete", "wait", "kill", "undo", "redo", "errors rm", "agent stop", "agent rm", "db drop",
    "context add", "context use", "context rm", "context import",  # print no data
    "secret set", "secret rm", "secret new-key",
    "user add", "user show", "user update", "user passwd", "user rm", "user delete",  # need accounts
    "host install", "host upgrade", "host remove", "host status", "host passwd", "service install",
    "service uninstall", "resident settle", "resident look", "resident leave", "resident passwd",
    "resident try", "resident daemons", "resident halt", "resident timer", "resident backup",
    "resident check",
    "host recover",  # other hosts
}  # fmt: skip


@pytest.fixture(scope="module")
def surface(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Command]:
    with start_sample(tmp_path_factory.mktemp("home")) as command:
        command.ok("apply", "-", "--wait", stdin=NODES)
        yield command


def test_no_released_json_key_is_missing(surface: Command) -> None:
    found = set(json_keys(lambda *words: surface(*words).out))
    assert set(released_names()["json"]) - found == set()


def test_every_command_is_listed_here() -> None:
    paths = [path.removeprefix("flowctl").strip() for path in options() if " -" not in path]
    commands = {path for path in paths if path and not any(p.startswith(f"{path} ") for p in paths)}
    lines = ROWS.strip().splitlines()
    missing = {c for c in commands if not any(f"{line} ".startswith(f"{c} ") for line in lines)}
    assert missing <= OTHER


def test_every_command_that_deletes_accepts_yes() -> None:
    known = set(options())
    verbs = (" rm", " delete", " remove", " purge", " drop", " uninstall", " gc", " kill")
    deleting = [path for path in known if path.endswith(verbs)]
    assert len(deleting) > 10
    assert [path for path in deleting if f"{path} --yes" not in known] == []


@pytest.mark.parametrize(
    ("line", "pattern"),
    [
        ("status", r"agent/\S+\n(processor/\w+/\w+\n)+"),
        ("trace FAILED", r"(call/\w{32}\n)+"),
        ("plan -", r"network/planned\n"),
        ("wait processor surface/p", r"processor/surface/p\n"),
        ("version", r"[\d.]+\w*\n"),
        ("logs", r"(?s).*"),
        ("export surface", r"(?s).*network: surface\n.*"),
        ("explain version", r"(?s).*version.*"),
        ("db json", r'(?s).*"kind": "database".*'),
    ],
)
def test_name_format_prints_names_or_the_usual_output(
    surface: Command, line: str, pattern: str
) -> None:
    words = line.split()
    if "FAILED" in words:
        words[-1] = surface.ok("errors", "-o", "name").out.split()[0]
    answer = surface(*words, "-o", "name", stdin=SHOP.replace("shop", "planned"))
    assert answer.code == 0, answer
    assert re.fullmatch(pattern, answer.out), answer


def test_every_command_that_prints_data_prints_csv(
    surface: Command,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    for name, value in surface.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    files = {"yaml": SHOP, "py": "def f(x): return x", "json": "[1]"}
    for ending, text in files.items():
        Path(f"shop.{ending}").write_text(text)
    Path("rules.toml").touch()
    channel = io.BytesIO(b"socket:surface/p.one")  # for `alerts set-channel`
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(channel))
    names = {
        "AGENT": surface.ok("ls", "agents", "-o", "jsonl").json["name"],
        "FAILED": surface.ok("errors", "-o", "jsonl").json["id"],
    }
    wrong = []
    for line in ROWS.strip().splitlines():
        with pytest.raises(SystemExit) as ended:
            run([*(names.get(word, word) for word in line.split()), "-o", "csv"])
        answer = capsys.readouterr()
        rows = list(csv.reader(io.StringIO(answer.out.removeprefix("\ufeff"), newline="")))
        if ended.value.code or not rows or len(set(map(len, rows))) != 1:
            wrong.append((line, ended.value.code, answer.out[:200], answer.err[:200]))
        elif "id" in rows[0]:
            names["LAST"] = rows[-1][rows[0].index("id")]
    assert not wrong, "\n".join(map(str, wrong))

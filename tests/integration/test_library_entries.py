"""The entries for databases and files that come with flowctl, and all entries in executors."""

import json
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from socketserver import StreamRequestHandler
from typing import Any

import pytest

from agentd.execution.launch import PROGRAM
from flowctl.services.editing import library
from tests.integration.library_entries import load, new_context
from tests.support.command import Command
from tests.support.web_server import reply, web_server


def _check_queries(query: Callable[..., Any], mark: str) -> None:
    assert query("CREATE TABLE item (id INTEGER, name TEXT)") == []
    query(f"INSERT INTO item VALUES ({mark}, {mark})", [1, "tea"])
    query({"sql": f"INSERT INTO item VALUES ({mark}, {mark})", "parameters": [2, "cup"]})
    assert query("SELECT * FROM item ORDER BY id") == [
        {"id": 1, "name": "tea"}, {"id": 2, "name": "cup"},
    ]  # fmt: skip


@pytest.mark.parametrize("version", [1, 2])
def test_sqlite_query(version: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SQLITE_FILE", str(tmp_path / "items.db"))
    _check_queries(load("sqlite-query", version)["query"], "?")


def test_values_of_sqlite(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SQLITE_FILE", str(tmp_path / "items.db"))
    query = load("sqlite-query")["query"]
    assert query("SELECT 1 id, 2 id, x'00ff' photo, -9e999 low, ? more", [{"a": None}]) == [
        {"id": 1, "id_2": 2, "photo": "AP8=", "low": "-Infinity", "more": '{"a": null}'}
    ]
    with pytest.raises(ValueError, match="expected a list or an object"):
        query("SELECT ?, ?", "ab")


@pytest.mark.parametrize(
    "start", ["", "WITH t AS (SELECT 1) ", "-- vacuum\n/* a */ WITH t AS (SELECT 1) "]
)
def test_a_failed_call_changes_nothing_in_sqlite(
    start: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SQLITE_FILE", str(tmp_path / "items.db"))
    query = load("sqlite-query")["query"]
    query("CREATE TABLE item (id UNIQUE)")
    with pytest.raises(sqlite3.OperationalError, match="column 'name'"):
        query(start + "INSERT INTO item VALUES (1) RETURNING CAST(x'ff' AS TEXT) name")
    with pytest.raises(sqlite3.IntegrityError):
        query(start + "INSERT OR FAIL INTO item VALUES (2), (2)")
    assert query("/* nightly */ VACUUM") == query("SELECT * FROM item") == []
    assert query("PRAGMA journal_mode = WAL") == [{"journal_mode": "wal"}]


@pytest.fixture
def postgres(postgres_empty_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, Any]]:
    monkeypatch.setenv("POSTGRES_URL", postgres_empty_url)
    module = load("postgres-query")
    yield module
    module["_connection"].close()


def test_postgres_query(postgres: dict[str, Any]) -> None:
    query, driver = postgres["query"], postgres["psycopg2"]
    _check_queries(query, "%s")
    with closing(postgres["_connection"]), pytest.raises(driver.Error, match="nothing"):
        query("SELECT * FROM nothing")
    assert len(query("SELECT * FROM item")) == 2, "it connects again"
    with pytest.raises(driver.OperationalError):
        query("SELECT pg_terminate_backend(pg_backend_pid())")
    with pytest.raises(ValueError, match="select fewer rows"):
        query("DELETE FROM item RETURNING repeat('x', 9000000)")
    assert len(query("SELECT * FROM item")) == 2, "a call that fails changes nothing"


def test_values_of_postgres(postgres: dict[str, Any]) -> None:
    query = postgres["query"]
    expected = {
        "12345678901234567890.10": "12345678901234567890.10",
        "ARRAY[1.10, NULL]": ["1.10", None],
        "'NaN'::float8": "NaN",
        "ARRAY['-inf'::float8]": ["-Infinity"],
        "date '2024-02-29'": "2024-02-29",
        "date 'infinity'": "infinity",
        "time '24:00'": "24:00:00",
        "timestamp '2024-01-02 03:04:05.6'": "2024-01-02T03:04:05.600000",
        "ARRAY[timestamptz '2024-01-02 03:04Z']": ["2024-01-02T04:04:00+01:00"],
        "interval '1 month 2 days'": "1 mon 2 days",
        "'\\x00ff'::bytea": "AP8=",
        "ARRAY['\\x00ff'::bytea]": ["AP8="],
        "numrange(1, 2.5)": "[1,2.5)",
        "'[{\"a\": null}]'::jsonb": [{"a": None}],
        "to_jsonb(ARRAY[1.50, 12345678901234567.89])": [1.5, "12345678901234567.89"],
        "NULL::date": None,
    }
    (row,) = query(
        "SET timezone = 'Europe/Berlin'; SELECT " + ", ".join(f"{sql} AS v" for sql in expected)
    )
    assert list(row.values()) == list(expected.values())
    assert query("SELECT %s::jsonb a, %s b", [{"k": "ü"}, [1]]) == [{"a": {"k": "ü"}, "b": [1]}]
    with pytest.raises(ValueError, match="other percent signs as %%"):
        query("SELECT 'tea' LIKE 't%', %s", [1])


def test_a_call_is_independent_of_earlier_ones(postgres: dict[str, Any]) -> None:
    query, select = postgres["query"], "SELECT timestamp '2024-01-02 03:04' AS at FROM item"
    query("CREATE TABLE item AS SELECT 1 AS id")
    query(
        "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET datestyle = SQL', current_database()); END $$"
    )
    for _ in range(2):
        assert query(f"SET datestyle = German; {select}") == [{"at": "02.01.2024 03:04:00"}]
        query("CREATE TEMPORARY TABLE item (id int)")
        assert query(select) == [{"at": "2024-01-02T03:04:00"}]
        with closing(postgres["_connect"]()) as other, other.cursor() as cursor:
            cursor.execute(
                "SELECT pg_terminate_backend(%s, 30000)", [postgres["_connection"].info.backend_pid]
            )


def test_several_statements_lose_no_rows_and_are_one_transaction(postgres: dict[str, Any]) -> None:
    query = postgres["query"]
    assert query(
        "CREATE TABLE item (name text); -- ; COMMIT\n"
        "CREATE FUNCTION one() RETURNS int BEGIN ATOMIC SELECT 1; END;"
        "DO $x$ BEGIN PERFORM 1; END $x$; SAVEPOINT a; ROLLBACK TO a;"
        "WITH new AS (SELECT E'\\'; END') INSERT INTO item SELECT * FROM new;"
        "SELECT name, '; END' AS \"; END\" FROM item; /* done; end */"
    ) == [{"name": "'; END", "; END": "; END"}]
    for sql, error in {
        "DELETE FROM item; commit; SELECT 1 / 0": "statement 2: remove COMMIT",
        "SELECT * FROM item; DELETE FROM item": "statement 1 returns rows",
        "(TABLE item) UNION (TABLE item); DELETE FROM item": "statement 1 returns rows",
        "DELETE FROM item RETURNING name; SELECT 1": "statement 1 returns rows",
    }.items():
        with pytest.raises(ValueError, match=error):
            query(sql)
    assert len(query("TABLE item")) == 1


def test_a_commit_without_an_answer_is_not_repeated(postgres: dict[str, Any]) -> None:
    postgres["query"](
        "CREATE TABLE item (id int);"
        "CREATE FUNCTION cut() RETURNS trigger LANGUAGE plpgsql"
        " AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(5); RETURN NULL; END';"
        "CREATE CONSTRAINT TRIGGER cut AFTER INSERT ON item INITIALLY DEFERRED"
        " FOR EACH ROW EXECUTE FUNCTION cut()"
    )
    with pytest.raises(RuntimeError, match="may have taken effect"):
        postgres["query"]("INSERT INTO item VALUES (1)")


def write(entry: str, file: Path, value: object, **options: str) -> Any:
    return load(entry)["write"](value, str(file), **options, context=new_context())


def read(entry: str, file: Path, **options: str) -> list[Any]:
    return list(load(entry)["read"](str(file), **options))


def test_a_number_out_of_range_is_reported_with_its_line(tmp_path: Path) -> None:
    file = tmp_path / "items.jsonl"
    file.write_text("1.5\n[1e999]\n")
    with pytest.raises(ValueError, match=":2: the number 1e999 is out of range"):
        read("json-lines", file)


def test_csv_files(tmp_path: Path) -> None:
    file = tmp_path / "items.csv"
    assert write("csv-files", file, [{"id": 1}, {"name": "tea, green", "id": True}]) == 2
    assert write("csv-files", file, {"name": {"a": None}, "id": -3}) == 1
    content = b'id,name\r\n1,\r\ntrue,"tea, green"\r\n-3,"{""a"":null}"\r\n'
    assert file.read_bytes() == content
    assert read("csv-files", file)[1] == {"id": "true", "name": "tea, green"}
    with pytest.raises(ValueError, match='no column "color"'):
        write("csv-files", file, [{"id": 2}, {"color": "red"}])
    with pytest.raises(ValueError, match="row 2 is not an object"):
        write("csv-files", file, [{"id": 2}, "ab"])
    assert file.read_bytes() == content


@pytest.mark.parametrize(
    ("before", "added", "encoding"),
    [
        ("id;name\r\n1;ä\r\n", "2;ü,5\r\n", "utf-8-sig"),
        ("sep=;\nname;id\nä;1", "\nü,5;2\n", "utf-8"),
        ("Stock\r\n\r\nid\tname\r\n1\tä", "\r\n2\tü,5\r\n", "utf-16"),
        ("\ufeffid,name\n1,ä\n", '2,"ü,5"\n', "utf-16-be"),
        ("id;name;\r1;ä;\r", "2;ü,5;\r", "cp1252"),
    ],
)
def test_rows_are_appended_in_the_form_of_the_file(
    tmp_path: Path, before: str, added: str, encoding: str
) -> None:
    file, options = tmp_path / "items.csv", {"encoding": "cp1252"} if encoding == "cp1252" else {}
    file.write_bytes(before.encode(encoding))
    write("csv-files", file, {"id": 2, "name": "ü,5"}, **options)
    assert file.read_bytes() == (before + added).encode(encoding)
    rows = [{"id": "1", "name": "ä"}, {"id": "2", "name": "ü,5"}]
    assert read("csv-files", file, **options) == rows


def test_a_code_page_is_never_guessed(tmp_path: Path) -> None:
    file = tmp_path / "items.csv"
    file.write_bytes("name\nZoë\n".encode("cp1252"))
    with pytest.raises(ValueError, match=r"items.csv:2:3: the byte 0xEB .*save it as UTF-8"):
        read("csv-files", file)
    with pytest.raises(ValueError, match=r"items.csv:2:3: the byte 0xEB"):
        write("csv-files", file, {"name": "ü"})
    with pytest.raises(ValueError, match="'ő' cannot be written in cp1252"):
        write("csv-files", file, {"name": "ő"}, encoding="cp1252")


def test_formulas_are_protected_unless_that_is_turned_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "items.csv"
    write("csv-files", file, {"=a": "=1+1"})
    monkeypatch.setenv("CSV_PROTECT", "false")
    write("csv-files", file, {"=a": "-5"})
    assert file.read_text().split() == ["'=a", "'=1+1", "-5"]


def test_json_lines(tmp_path: Path) -> None:
    file = tmp_path / "items.jsonl"
    for value in ({"id": 1}, ["ü\u2028", None]):
        write("json-lines", file, value)
    assert read("json-lines", file) == [{"id": 1}, ["ü\u2028", None]]
    file.write_text("1\r\n2", encoding="utf-16")
    write("json-lines", file, 3)
    assert read("json-lines", file) == [1, 2, 3]
    for line, reason in (("{", "Expecting"), ('{"a":1,"a":2}', "duplicate key"), ("NaN", "NaN")):
        file.write_text(f"1\n{line}\n")
        with pytest.raises(ValueError, match=rf"items\.jsonl:2: {reason}"):
            read("json-lines", file)


@pytest.mark.parametrize("entry", ["csv-files", "json-lines"])
def test_a_repeated_call_writes_once(tmp_path: Path, entry: str) -> None:
    file, first, second = tmp_path / "items", new_context(), new_context()
    for context in (first, second, first, second):
        load(entry)["write"]({"id": "1"}, str(file), context=context)
    assert read(entry, file) == [{"id": "1"}] * 2


def test_entries_load_with_only_the_standard_library() -> None:
    program = (
        "import json, runpy, sys\n"
        f"load = runpy.run_path({str(PROGRAM)!r})['load']\n"
        "load('authoring').provide_flowctl()\n"
        "for code in json.load(sys.stdin): exec(code, {})\n"
    )
    specs = [item for entry in library.builtin() for item in entry.recipe.processors]
    codes = json.dumps([item.source.code for item in specs if not item.requirements])
    subprocess.run([sys.executable, "-I", "-S", "-c", program], input=codes, text=True, check=True)


@pytest.mark.parametrize("version", ["@1", ""])
def test_inserted_entries_work_at_once(tmp_path: Path, version: str) -> None:
    """Rows of a CSV file are posted to a server and written as JSON Lines, without any installation."""
    flowctl = Command(tmp_path / "home")
    for name in ("csv-files", "json-lines", "webhook"):
        flowctl.ok("library", "insert", name + version, "--into", "import")
    flowctl.ok("update", "processor", "json-lines", "--env", f"JSONL_FILE={tmp_path}/out.jsonl")
    for target in ("webhook.send", "json-lines.write"):
        flowctl.ok("add", "plug", "csv-files.read", target)
    recipe, rows = tmp_path / "import.yaml", tmp_path / "in.csv"
    rows.write_text("id,name\n1,tea\n2,cup\n")
    with web_server(reply()) as server:
        flowctl.ok("update", "processor", "webhook", "--env", f"WEBHOOK_URL={server.url}")
        recipe.write_text(flowctl.ok("export", "import").out)
        flowctl.ok("run", str(recipe), "--input", f'csv-files.read="{rows}"')
    expected = [{"id": "1", "name": "tea"}, {"id": "2", "name": "cup"}]
    written = (tmp_path / "out.jsonl").read_text().splitlines()
    assert sorted(map(json.loads, written), key=str) == expected
    assert sorted((json.loads(item.body) for item in server.requests), key=str) == expected


def test_a_retry_waits_as_long_as_the_server_requests(tmp_path: Path) -> None:
    times: list[float] = []

    def respond(handler: StreamRequestHandler) -> None:
        times.append(time.monotonic())
        handler.wfile.write(reply(200, b"done") if times[1:] else reply(429, b"", "Retry-After: 2"))

    flowctl, recipe = Command(tmp_path / "home"), tmp_path / "fetch.yaml"
    flowctl.ok("library", "insert", "http-request", "--into", "fetch")
    recipe.write_text(flowctl.ok("export", "fetch").out)
    with web_server(respond) as server:
        done = flowctl.ok("run", str(recipe), "--input", f'http-request.request="{server.url}"')
    assert "done" in done.out
    assert times[1] - times[0] > 1.9

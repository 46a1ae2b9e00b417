"""The changed files and lines in `diff` of versions and in `show version`."""

import json
from collections.abc import Mapping
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.model.cluster.access import Role, Token
from flowctl.model.networks import snapshots
from flowctl.model.networks.flow import NetworkSpec, Source, SourceKind
from flowctl.services.control import Control
from flowctl.services.sources import code_changes
from tests.support import stores
from tests.support.command import Command
from tests.support.projects import write
from tests.support.scheduler_fixtures import clock, control

__all__ = ["clock", "control"]

CODE = "def do(x):\n\treturn x * 2\n"
Files = Mapping[str, bytes | tuple[snapshots.FileKind, bytes]]


def release(flowctl: Command, **sources: dict[str, str]) -> None:
    processors = {
        name: {"source": source, "sockets": {"do": "do"}} for name, source in sources.items()
    }
    flowctl.ok("apply", "-", "-y", stdin=json.dumps({"network": "shop", "processors": processors}))


def upload(control: Control, files: Files) -> Source:
    snapshot, blobs = snapshots.pack(
        {path: ("file", file) if isinstance(file, bytes) else file for path, file in files.items()}
    )
    control.store.project_files.add("shop", blobs)
    return Source(kind=SourceKind.PROJECT, project="/shop", snapshot=snapshot)


def network(source: Source, name: str = "price") -> NetworkSpec:
    return stores.shop(processors=(replace(stores.processor(name), source=source),), plugs=())


def notes(control: Control, old: Source, new: Source) -> list[tuple[str, str]]:
    changes = code_changes.between(control, network(old), network(new))
    return [(change.path, change.note) for change in changes]


@pytest.mark.slow
def test_a_shared_file_is_shown_once_with_its_lines(tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    project = {"project": str(tmp_path / "shop"), "module": "shop"}
    write(tmp_path / "shop", {"shop.py": CODE, "old.txt": "gone\n", "same.txt": "same\n"})
    release(flowctl, price=project, till=project)

    (tmp_path / "shop/old.txt").unlink()
    write(tmp_path / "shop", {"shop.py": CODE.replace("2", "20"), "a/b": "\x1b]0;title\x07"})
    release(flowctl, price=project, till=project)

    expected = [
        "--- /dev/null",
        "+++ shop@2 a/b (price, till)",
        "@@ -0,0 +1 @@",
        "+·]0;title·",
        "\\ No newline at end of file",
        "--- shop@1 old.txt (price, till)",
        "+++ /dev/null",
        "@@ -1 +0,0 @@",
        "-gone",
        "--- shop@1 shop.py (price, till)",
        "+++ shop@2 shop.py (price, till)",
        "@@ -1,2 +1,2 @@",
        " def do(x):",
        "-\treturn x * 2",
        "+\treturn x * 20",
    ]
    text = flowctl.ok("diff", "shop@1", "shop@2").out
    assert text[text.index(expected[0]) :].splitlines() == expected
    assert "+++ current shop.py (till)\n" in flowctl.ok("diff", "shop/till@1").out

    (compared,) = json.loads(flowctl.ok("diff", "shop@1", "-o", "json").out)["items"]
    assert [file["action"] for file in compared["code"]] == ["add", "remove", "update"]

    for name, key in ("shop@2", "code"), ("shop@1", "later_code"):
        assert flowctl.ok("show", "version", name).out.count("return x * 20") == 1
        shown = json.loads(flowctl.ok("show", "version", name, "-o", "json").out)
        assert shown[key] == compared["code"]


@pytest.mark.slow
def test_inline_code_is_shown_once_and_a_folder_is_not_stored(tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    write(tmp_path, {"till.py": CODE})
    folder = {"path": str(tmp_path), "module": "till"}
    for code in CODE, CODE.replace("2", "20"):
        release(flowctl, price={"code": code}, till=folder)

    assert flowctl.ok("diff", "shop@1").out.splitlines() == [
        "code of till: the files of a path source are not stored",
        "--- shop@1 price.py (price)",
        "+++ current price.py (price)",
        "@@ -1,2 +1,2 @@",
        " def do(x):",
        "-\treturn x * 2",
        "+\treturn x * 20",
    ]
    assert flowctl.ok("diff", "shop@2").out == ""
    assert flowctl.ok("show", "version", "shop@2").out.count("not stored") == 1


def test_files_without_lines_get_a_note(control: Control) -> None:
    old = upload(control, {"image": b"\0", "long": b"", "marked": b"a", "run": b"a"})
    files: Files = {
        "empty": b"",
        "image": b"\0\1",
        "latin": b"\xfc",
        "link": ("link", b"run"),
        "long": b"\n" * 10_001,
        "marked": b"\xef\xbb\xbfa",
        "run": ("executable", b"a"),
        "wide": b"a" * 2_000_000,
    }

    assert notes(control, old, upload(control, files)) == [
        ("empty", "empty file"),
        ("image", "binary file, 1 -> 2 bytes"),
        ("latin", "binary file, 0 -> 1 bytes"),
        ("link", "link"),
        ("long", "too large to compare, 0 -> 10,001 bytes"),
        ("marked", "only the encoding differs"),
        ("run", "file -> executable"),
        ("wide", "too large to compare, 0 -> 2,000,000 bytes"),
    ]


def test_further_files_are_only_named(control: Control) -> None:
    many = upload(control, {f"{number:03}": b"a\n" for number in range(201)})

    last = notes(control, upload(control, {}), many)[-2:]
    assert last == [("199", ""), ("200", "only 200 files are compared")]


def test_a_renamed_processor_continues_its_project(control: Control) -> None:
    old, new = (upload(control, {"a": content, "b": b""}) for content in (b"1\n", b"2\n"))

    (change,) = code_changes.between(control, network(old), network(new, "prices"))
    assert (change.processors, change.lines[1:]) == (("prices",), ("-1", "+2"))


def test_a_source_without_stored_files_gets_a_note(control: Control) -> None:
    first, second = (Source(kind=SourceKind.GIT, commit=digit * 40) for digit in "12")
    advice = "the files of a git source are not stored; use git diff 111111111111 222222222222"
    assert notes(control, first, second) == [("", advice)]
    assert notes(control, first, first) == []

    expired = upload(control, {"a": b"1"})
    control.store.project_files.delete_unused()
    assert notes(control, expired, upload(control, {})) == [("", "the uploaded files have expired")]


def test_only_the_token_of_a_developer_reads_uploaded_files(control: Control) -> None:
    old, new = upload(control, {"a": b"1"}), upload(control, {"a": b"2"})

    def seen_by(role: Role) -> list[tuple[str, str]]:
        token = Token(
            name="t",
            role=role,
            networks=(),
            created_by="",
            created_at=control.clock.now(),
            expires_at=None,
        )
        return notes(control.limit_to(token), old, new)

    assert seen_by(Role.DEVELOPER) == [("a", "")]
    assert seen_by(Role.OPERATOR) == [("", "reading uploaded files needs the right to develop")]

"""Which files count as the code of a source, and how an edit is found."""

import os
from pathlib import Path

import pytest

from agentd.provisioning import codefiles
from agentd.provisioning.codefiles import CodeFiles
from flowctl.model.networks.flow import Source, SourceKind


def write(folder: Path, **files: str) -> None:
    for name, text in files.items():
        path = folder / name.replace("__", "/").replace("_dot_", ".")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def read(folder: Path, *command: str) -> CodeFiles:
    kind = SourceKind.COMMAND if command else SourceKind.PATH
    found = codefiles.read(Source(kind=kind, path=str(folder), command=command))
    assert found is not None
    return found


def test_an_edit_within_one_tick_is_found_and_named(tmp_path: Path) -> None:
    write(tmp_path, tax_dot_py="a = 1", shop__rate_dot_py="b = 1")
    before = read(tmp_path)
    write(tmp_path, shop__rate_dot_py="b = 2", new_dot_py="")
    (tmp_path / "tax.py").unlink()
    after = read(tmp_path)
    names = [Path(path).relative_to(tmp_path).as_posix() for path in after.changed_paths(before)]
    assert names == ["new.py", "shop/rate.py", "tax.py"]
    assert after.digest != before.digest


def test_touched_and_generated_files_do_not_count_as_edits(tmp_path: Path) -> None:
    write(tmp_path, tax_dot_py="a = 1")
    before = read(tmp_path)
    os.utime(tmp_path / "tax.py", (1, 1))
    write(tmp_path, run_dot_log="x", state_dot_db="x", rows_dot_json="[]")
    write(tmp_path / "__pycache__", tax_dot_py="x")
    write(tmp_path, _dot_git__hook_dot_py="x")
    write(tmp_path, venv__pyvenv_dot_cfg="", venv__lib__six_dot_py="x")
    assert read(tmp_path) == before


def test_large_data_folder_is_skipped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(codefiles, "MAX_ENTRIES", 10)
    write(tmp_path, tax_dot_py="a = 1", **{f"data__{n}_dot_py": "x" for n in range(11)})
    assert list(read(tmp_path).files) == [str(tmp_path / "tax.py")]


def test_the_folders_nearest_to_the_top_are_compared(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(codefiles, "MAX_FOLDERS", 3)
    write(tmp_path, a__one_dot_py="", b__two_dot_py="", a__deep__three_dot_py="")
    names = [Path(path).name for path in read(tmp_path).files]
    assert names == ["one.py", "two.py"]


def test_links_are_followed_once(tmp_path: Path) -> None:
    write(tmp_path, shared__rate_dot_py="a", source__job_dot_py="b")
    source = tmp_path / "source"
    (source / "common").symlink_to(tmp_path / "shared")
    (source / "loop").symlink_to(source)
    (source / "gone.py").symlink_to(tmp_path / "nowhere")
    before = read(source)
    assert sorted(Path(path).name for path in before.files) == ["job.py", "rate.py"]
    write(tmp_path, shared__rate_dot_py="edited")
    assert [Path(path).name for path in read(source).changed_paths(before)] == ["rate.py"]


def test_a_command_has_the_files_that_it_names(tmp_path: Path) -> None:
    write(tmp_path, work__rates="x", work__lib__tools_dot_rb="x", other="x")
    folder = tmp_path / "work"
    found = read(folder, "ruby", "rates", str(tmp_path / "other"), "--verbose")
    names = sorted(os.path.relpath(path, tmp_path) for path in found.files)
    assert names == ["other", "work/lib/tools.rb", "work/rates"]


def test_inline_code_and_commits_cannot_be_edited() -> None:
    assert codefiles.read(Source(kind=SourceKind.CODE, code="a = 1")) is None
    assert codefiles.read(Source(kind=SourceKind.GIT, url="https://example.org/a")) is None

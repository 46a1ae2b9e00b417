"""A text in the person's own editor."""

import shutil

import pytest

from flowctl.errors import InvalidInput, Refused
from flowctl.services.editing.editor import edit_text


def test_saved_text_is_returned() -> None:
    assert edit_text("[1]\n", ".json", {"EDITOR": "sed -i s/1/2/"}) == "[2]\n"
    assert edit_text("a\n", ".py", {"EDITOR": "false", "VISUAL": "sed -i s/a/b/"}) == "b\n"


@pytest.mark.parametrize("editor", ["true", "sh -c 'echo x > $0; exit 3'"])
def test_unsaved_text_changes_nothing(editor: str) -> None:
    with pytest.raises(Refused, match="nothing was changed"):
        edit_text("[1]\n", ".json", {"EDITOR": editor})


def test_the_editor_is_found_as_a_shell_finds_it(monkeypatch: pytest.MonkeyPatch) -> None:
    # On Windows, only `which` knows that `code` is `code.cmd`.
    monkeypatch.setattr(shutil, "which", {"code": shutil.which("sed")}.get)
    assert edit_text("[1]\n", ".json", {"EDITOR": "code -i s/1/2/"}) == "[2]\n"


def test_missing_editor_is_reported() -> None:
    with pytest.raises(InvalidInput, match="nowhere-at-all"):
        edit_text("[1]\n", ".json", {"EDITOR": "nowhere-at-all"})

"""Which images of a host are unused; the engine is a program that succeeds."""

import os
import time
from pathlib import Path

import pytest

from agentd.host.cache_cleaning import Cleaning
from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import Settings, load

HOUR = 3600.0


def write(file: Path, text: str, age: float) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    os.utime(file, (time.time() - age,) * 2)


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    """A host with images that were last prepared a day ago, except `new`."""
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    cache = settings.paths.cache
    for image in ("mine", "shared", "unused", "new", "built"):
        was_pulled = "false" if image == "built" else "true"
        text = f'{{"engine": "/bin/true", "id": "{image}", "was_pulled": {was_pulled}}}'
        write(cache / "images" / f"{image}.json", text, 0 if image == "new" else 24 * HOUR)
    for image, age in (("mine", 24), ("shared", 1), ("unused", 24)):
        write(cache / "uses" / f"key-{image}.json", f'{{"image": "{image}"}}', age * HOUR)
    return settings


def test_images_that_nothing_needs_are_removed(settings: Settings) -> None:
    def find(age: float, is_removal: bool) -> list[str]:
        cleaning = Cleaning(settings.paths.cache, {"key-mine"}, SystemClock())
        return cleaning.remove_images(age, is_dry_run=not is_removal)

    images = settings.paths.cache / "images"
    assert find(2 * HOUR, False) == ["unused"]
    assert (images / "unused.json").exists()
    assert find(2 * HOUR, True) == ["unused"]
    assert not (images / "unused.json").exists()
    assert find(2 * HOUR, True) == []
    assert {file.stem for file in images.glob("*.json")} == {"mine", "shared", "new"}

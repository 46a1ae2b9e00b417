"""The formats of the daemons' logs, selected by one setting."""

import json
import logging
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.base.daemons import log
from flowctl.errors import Misconfigured


@pytest.fixture(autouse=True)
def restored() -> Iterator[None]:
    """Restore the logging of the tests."""
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    yield
    root.handlers[:] = handlers
    root.setLevel(level)


def write(home: Path, log_format: str) -> None:
    """Log a warning and a failure with the settings of a configuration file."""
    (home / "config.toml").write_text(f'log_format = "{log_format}"\n')
    settings = load({"FLOWCTL_HOME": str(home)})
    log.set_up(settings.log_level, settings.log_format)
    logger = logging.getLogger("schedulerd")
    logger.debug("hidden")
    logger.warning("the disk is %s", "full")
    try:
        raise LookupError("no\nprice")
    except LookupError:
        logger.exception("failed")


def test_every_line_in_the_journal_has_the_priority_of_its_record(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write(tmp_path, "journal")
    first, second, *traceback = capsys.readouterr().err.splitlines()
    assert (first, second) == ("<4>schedulerd: the disk is full", "<3>schedulerd: failed")
    assert traceback[-2:] == ["<3>LookupError: no", "<3>price"]
    assert all(line.startswith("<3>") for line in traceback)


def test_json_and_text_are_independent_of_the_terminal(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write(tmp_path, "json")
    lines = [json.loads(line) for line in capsys.readouterr().err.splitlines()]
    assert [line["level"] for line in lines] == ["warning", "error"]
    write(tmp_path, "text")
    assert " WARNING schedulerd: the disk is full\n" in capsys.readouterr().err


def test_an_unknown_format_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Misconfigured, match='log_format "xml"') as refused:
        write(tmp_path, "xml")
    assert refused.value.remedy == "use auto, text, json or journal"


def test_log_files_that_flowctl_reads_stay_json(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_LOG_FORMAT": "journal"})
    assert load(settings.environment()).log_format == "auto"

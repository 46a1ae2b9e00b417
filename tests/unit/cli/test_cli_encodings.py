"""A terminal that is not in UTF-8: no answer fails, and what programs read stays what it is."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from flowctl.recipe.load.dump import document

VALUE = {"name": "Zoë 👩‍🔧", "plain": "x", "Straße": [1.5, None]}
PROGRAM = """
import sys
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.output import emit, show_document
from flowctl.cli.frame.streams import open_all
open_all()
if sys.argv[1] == "text":
    emit("Zoë 👩‍🔧\\n")
else:
    show_document(eval(sys.argv[2]), Flags(output=OutputFormat(sys.argv[1])))
"""


def stdout_bytes(form: str, encoding: str) -> bytes:
    """What a command writes to a stdout in that encoding."""
    root = Path(__file__).parents[3]
    done = subprocess.run(
        [sys.executable, "-X", "utf8", "-c", PROGRAM, form, repr(VALUE)],
        cwd=root,
        env=os.environ | {"PYTHONIOENCODING": encoding, "PYTHONPATH": str(root)},
        capture_output=True,
        check=True,
    )
    return done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "utf-8"])
def test_json_and_yaml_hold_the_same_in_every_encoding(encoding: str) -> None:
    assert json.loads(stdout_bytes("json", encoding)) == VALUE
    assert json.loads(stdout_bytes("jsonl", encoding)) == VALUE
    assert document(stdout_bytes("yaml", encoding).decode()) == VALUE


@pytest.mark.slow
def test_text_output_escapes_characters_the_terminal_lacks() -> None:
    assert stdout_bytes("text", "latin-1").startswith("Zoë \\U0001f469".encode("latin-1"))
    assert stdout_bytes("text", "ascii").startswith(b"Zo\\xeb ")

"""Output while no call runs is logged, without secrets."""

from pathlib import Path

import pytest

from agentd.worker.call.masking import Mask
from agentd.worker.executors.executor import Executor
from tests.support import executor_harness
from tests.support.flows import item, route

KEY = "sk_lüve_77"
CODE = """
import os, pathlib, threading, time

FOLDER = pathlib.Path.cwd()
TEXT = "key sk_lüve_77, ü\\n".encode()

def write():
    for number, part in enumerate((TEXT[:9], TEXT[9:13], TEXT[13:])):
        while not (FOLDER / str(number)).exists():
            time.sleep(0.01)
        os.write(1, part)
        (FOLDER / f"{number}.written").touch()

def rows(n): pass

threading.Thread(target=write, daemon=True).start()
"""


class Stand(executor_harness.Stand):
    code = CODE

    def _make(self, number: int) -> Executor:
        executor = super()._make(number)
        executor.process.mask = Mask([KEY])
        return executor


def test_a_value_in_several_writes_is_masked(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "call")
    stand = Stand(tmp_path)
    try:
        for number in range(3):
            (tmp_path / str(number)).touch()
            stand.turn_until((tmp_path / f"{number}.written").exists)
        stand.turn_until(lambda: any("ü" in message for message in caplog.messages))
    finally:
        stand.crew.close()
    assert "".join(caplog.messages).replace(" ", "") == "key***,ü"


class PrintingStand(Stand):
    code = """
import atexit, pathlib, threading, time
print("loading with sk_lüve_77")
atexit.register(print, "exiting", end="")

def upload():
    while not pathlib.Path("gate").exists():
        time.sleep(0.01)
    print("x" * 2_000_000)
    raise RuntimeError("upload broke")

def rows(n):
    threading.Thread(target=upload).start()
"""


@pytest.mark.slow
def test_output_of_import_threads_and_exit_is_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "call")
    stand = PrintingStand(tmp_path)
    try:
        stand.give([item(route())])
        stand.turn_until(lambda: stand.ended)
        (tmp_path / "gate").touch()
        stand.turn_until(lambda: "upload broke" in caplog.messages[-1])
        stand.stop()
    finally:
        stand.crew.close()
    assert (caplog.messages[0], caplog.messages[-1]) == ("loading with ***", "exiting")
    assert stand.ended[0][1].printed == ""

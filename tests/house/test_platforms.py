"""Only the modules that own the operating system ask which one it is."""

import re

import pytest

from tests.laptops.linux_only import IN_PARTS, NOT_IMPORTED, ROOT

OWNERS = (
    "flowctl/base/system/",
    "agentd/system/",
    # That package imports these two.
    "flowctl/base/clock.py",
    "flowctl/base/forking.py",
    # Standalone code cannot import it.
    "agentd/runtime/system.py",
    "flowctl/portable/formats/system.py",
)
CONDITION = re.compile(
    r"(sys\.platform|os\.name|platform\.system\(\))( (==|!=|in|not) |\.startswith)"
    r"|(if|==|!=) (sys\.platform|os\.name)\b|platforms\.NAME (==|!=|in)|psutil\.(WINDOWS|MACOS|LINUX)"
)


def test_no_other_module_depends_on_the_platform() -> None:
    files = (
        file for top in ("flowctl", "agentd", "schedulerd") for file in (ROOT / top).rglob("*.py")
    )
    dependent = [
        str(file.relative_to(ROOT)) for file in files if CONDITION.search(file.read_text())
    ]

    assert [file for file in dependent if not file.startswith(OWNERS)] == []
    assert "flowctl/base/system/file_locks.py" in dependent


@pytest.mark.parametrize(
    "code", ['sys.platform == "win32"', 'os.name != "nt"', 'sys.platform.startswith("linux")']
)
def test_a_condition_on_the_platform_is_found(code: str) -> None:
    assert CONDITION.search(code)


def test_the_files_that_need_linux_exist() -> None:
    assert [
        path for path in (*NOT_IMPORTED, *IN_PARTS) if not any(ROOT.glob(f"{path.rstrip('/')}*"))
    ] == []

"""The images that tests run containers from hold what the packages of this machine do."""

from pathlib import Path

import pytest

from tests.servers.podman import Podman


def test_an_image_with_python_and_one_without(engine: Podman) -> None:
    run = ("run", "--rm", "--network", "none")
    script = "import ctypes, sqlite3, ssl, json; print(json.dumps([1, 2]))"
    assert engine.run(*run, engine.image, "python3", "-c", script) == "[1, 2]"
    echo = "echo one two | sed 's/ .*//'"
    assert engine.run(*run, engine.bare_image, "sh", "-c", echo) == "one"
    with pytest.raises(AssertionError, match="python3"):
        engine.run(*run, engine.bare_image, "python3")


def test_closing_the_engine_stops_its_containers(engine: Podman) -> None:
    other = Podman()
    name = other.run("run", "--detach", "--network", "none", other.bare_image, "sleep", "1000")
    pid = other.run("inspect", "--format", "{{.State.Pid}}", name)
    assert Path("/proc", pid).exists()
    assert name not in engine.run("ps", "--no-trunc", "--quiet")  # each has its own storage
    other.close()
    assert not Path("/proc", pid).exists()

import pytest

from schedulerd import __main__ as program


@pytest.fixture(autouse=True)
def _home(tmp_path, monkeypatch):
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))


def test_invalid_setting_is_reported_with_exit_code_2(monkeypatch, capsys):
    monkeypatch.setenv("FLOWCTL_LOST_AFTER", "soon")
    assert program.main([]) == 2
    assert capsys.readouterr().err.startswith("schedulerd: environment FLOWCTL_LOST_AFTER")


def test_scheduler_serves_all_networks_regardless_of_the_selected_one(monkeypatch):
    seen = []

    class Quick(program.Daemon):
        def run(self):
            seen.append(self._control.settings.network)

    monkeypatch.setenv("FLOWCTL_NETWORK", "shop")
    monkeypatch.setattr(program, "Daemon", Quick)
    monkeypatch.setattr(program, "_listen", lambda _daemon: None)
    assert program.main([]) == 0
    assert seen == [""]


def test_unknown_options_are_refused(capsys):
    with pytest.raises(SystemExit) as ended:
        program.main(["--nonsense"])
    assert ended.value.code == 2
    assert "--nonsense" in capsys.readouterr().err

"""Contexts are written into the file that a person keeps."""

from pathlib import Path

from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import load
from flowctl.services.access import contexts


def test_a_configuration_that_is_a_link_stays_one(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path / "home")})
    settings.paths.make()
    kept = tmp_path / "dotfiles.toml"
    kept.write_text("# mine\n")
    settings.paths.config.symlink_to(kept)
    contexts.add(settings, Context("prod", home="/srv/prod"))
    assert settings.paths.config.is_symlink()
    assert kept.read_text().startswith("# mine\n\n[contexts.prod]")

"""A git repository in a folder."""

import subprocess
from pathlib import Path

from tests.support.needs import SERVERS, need_program


class Repository:
    """A repository with the branch `main`, whose first commit contains the files of its folder."""

    def __init__(self, folder: Path) -> None:
        need_program("git", SERVERS)
        folder.mkdir(parents=True, exist_ok=True)
        self.folder, self.url = folder, f"file://{folder}"
        self.git("init", "-q", "-b", "main")
        self.first = self.commit()

    def git(self, *words: str) -> str:
        """Run git and return its output."""
        user = ["-c", "user.name=test", "-c", "user.email=test@example.org"]
        command = ["git", "-C", str(self.folder), *user, *words]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def commit(self, **modules: str) -> str:
        """Commit the folder with these Python modules, and return the ID of the commit."""
        for name, text in modules.items():
            (self.folder / f"{name}.py").write_text(text)
        self.git("add", "-A")
        self.git("commit", "-q", "--allow-empty", "-m", "change")
        return self.git("rev-parse", "HEAD")

"""Packages with extensions, as an installer leaves them in a folder of the path."""

import re
import tomllib
from pathlib import Path

GUIDE = Path(__file__).parents[2] / "docs" / "guides" / "extensions.md"


def install(folder: Path, name: str, code: str, points: dict[str, dict[str, str]]) -> None:
    """Install the module `name` with entry points by group."""
    info = folder / f"{name}-1.0.dist-info"
    info.mkdir(parents=True)
    (folder / f"{name}.py").write_text(code)
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n")
    lines = [
        line
        for group, targets in points.items()
        for line in (f"[{group}]", *(f"{key} = {target}" for key, target in targets.items()))
    ]
    (info / "entry_points.txt").write_text("\n".join(lines))


def from_guide(language: str) -> str:
    """Return the first block of this language in the guide."""
    return re.findall(rf"```{language}\n(.*?)```", GUIDE.read_text(), re.DOTALL)[0]


def install_example(folder: Path) -> None:
    """Install the package of the guide."""
    points = tomllib.loads(from_guide("toml"))["project"]["entry-points"]
    install(folder, "site_extensions", from_guide("python"), points)

"""A program that prints what `nvidia-smi` prints for the options that agents use."""

from pathlib import Path

OPTIONS = "--query-gpu=index,uuid,memory.total --format=csv,noheader,nounits"


def nvidia_smi(folder: Path, *uuids: str, body: str = "") -> Path:
    """Write it for GPUs with these UUIDs; `body` runs instead. Return the folder for PATH."""
    lines = "\n".join(f"{index}, {uuid}, 81920" for index, uuid in enumerate(uuids))
    folder.mkdir(exist_ok=True)
    program = folder / "nvidia-smi"
    fresh = folder / "nvidia-smi.new"
    fresh.write_text(
        f'#!/bin/sh\n[ "$*" = "{OPTIONS}" ] || exit 2\n'
        + (body or f"cat <<'END'\n{lines}\nEND")
        + "\n"
    )
    fresh.chmod(0o755)
    fresh.replace(program)
    return folder

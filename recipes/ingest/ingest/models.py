"""The values that the routes and the tasks exchange."""

import re
from dataclasses import dataclass

_NAME = re.compile(r"\w[\w.-]{0,99}", re.ASCII)


@dataclass
class Batch:
    id: str
    tenant: str
    files: list[str]
    deadline: float = 7 * 24 * 3600
    """Seconds after which an unfinished batch is undone."""

    def __post_init__(self) -> None:
        for name in (self.id, self.tenant, *self.files):  # they become parts of paths
            if not _NAME.fullmatch(name):
                raise ValueError(f"invalid name {name!r}")
        if len(set(self.files)) < len(self.files):
            raise ValueError("a file is listed twice")
        if not 0 < self.deadline <= 7 * 24 * 3600:
            raise ValueError("the deadline must be within a week")


@dataclass
class File:
    batch: str
    tenant: str
    name: str


@dataclass
class Page:
    file: File
    number: int


@dataclass
class Verdict:
    label: str
    risk: float


@dataclass
class Document:
    file: File
    pages: list[str]
    verdict: Verdict


@dataclass
class Report:
    indexed: list[str]
    left_out: dict[str, str]
    """The reason for each file that is bad or was rejected."""

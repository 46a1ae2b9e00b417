"""Requests of commands to agents, workers and the scheduler, through the state database."""

from datetime import datetime
from enum import StrEnum

from msgspec import Struct


class RequestKind(StrEnum):
    """What is requested; it determines who responds, and the type of the body."""

    LOGS = "logs"
    """Every agent sends the lines that match a filter, for as long as the request is renewed."""
    EDITED_CODE = "edited_code"
    """Every agent responds once to a `CodeQuery`."""
    UNUSED_IMAGES = "unused_images"
    """Every agent responds once to an `ImageQuery`."""
    UNUSED_CACHES = "unused_caches"
    """Every agent responds once to a `CacheQuery`."""
    SAVE_FOLDERS = "save_folders"
    """Every agent copies the files of tasks for a backup, and responds twice; the body is empty."""
    RECEIVED_MESSAGES = "held_messages"
    """Every worker stores its messages for a backup, and responds once; the body is empty."""
    USAGE = "usage"
    """Agents measure busy workers for each heartbeat while it is open; nobody responds."""
    QUEUE = "queue"
    """The leading scheduler accepts a `QueueRequest`, carries it out and responds."""
    CHANNEL_TEST = "channel_test"
    """The leading scheduler accepts a `ChannelQuery`, sends test messages and responds."""


FOR_AGENTS = (
    RequestKind.LOGS,
    RequestKind.EDITED_CODE,
    RequestKind.UNUSED_IMAGES,
    RequestKind.UNUSED_CACHES,
    RequestKind.SAVE_FOLDERS,
)


class Request(Struct, frozen=True, kw_only=True):
    """A request that is open until its sender ends it, or it expires."""

    id: str
    kind: RequestKind
    body: str
    """JSON."""
    requester: str = ""
    """For logs, the log directory that the sender reads itself. For queues and channels, the user.
    """
    expires_at: datetime


class CodeQuery(Struct, frozen=True):
    """Which code files of a network were edited since workers loaded them."""

    code_of: str = ""
    with_copies: bool = False
    """Whether to search the checkouts of the network for files that tasks have written."""


class ImageQuery(Struct, frozen=True):
    """Which container images a host has not used for so many seconds."""

    images_unused_for: float = 0.0


class CacheQuery(Struct, frozen=True):
    """Which folders of its cache a host has not used for so many seconds."""

    folders_unused_for: float = 0.0

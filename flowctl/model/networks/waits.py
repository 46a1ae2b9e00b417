"""The steps at which a run waits without a process: a plug's delay, and a socket's join."""

from enum import StrEnum
from typing import Annotated

from msgspec import Struct, structs

from flowctl.base.text.formatting import duration
from flowctl.model.declarations import CommandOption, RecipeKey

RUN = "run"
"""The value of `by` that means the run instead of a field."""


class JoinMode(StrEnum):
    """How values for several arguments are combined."""

    ZIP = "zip"  # each value is used once, in order of arrival
    LATEST = "latest"  # the latest of each, as soon as one arrives
    FORK_OR_ZIP = "fork_or_zip"  # only in recipes: it is stored as `zip` without `by_arrival`


class Join(Struct, frozen=True, kw_only=True):
    """The join rule of a socket."""

    mode: Annotated[
        JoinMode,
        RecipeKey(
            "Use each value once, in the order of arrival (zip), or the latest of each (latest);"
            " fork_or_zip pairs the values of one call, and all others as zip does.",
            default="each value once; without `by`, values of one call are paired",
        ),
    ] = JoinMode.ZIP
    by_run: bool = False
    """`by: run` in a recipe."""
    field: Annotated[
        str,
        RecipeKey(
            "Combine only values of the same run (run), "
            "or values of any run that are equal at this path,"
            " such as order_id; a field named run is .run.",
            "run_or_field",
            name="by",
        ),
        CommandOption("Combine only values that are equal in this field.", "--join-by", "PATH"),
    ] = ""
    timeout: Annotated[
        float,
        RecipeKey(
            "Time after which waiting values fail, "
            "and go over the error plugs or to the dead letters.",
            default="no limit",
        ),
        CommandOption(
            "Let values fail that have waited this long, such as 3d; 0 for no limit.",
            "--join-timeout",
        ),
    ] = 0.0
    by_arrival: bool = False
    """The user wrote `zip`: also values that descend from one call are paired in the order of
    arrival.

    Always false with `latest` or `by`, which state the rule themselves.
    """
    is_default: bool = False
    """The socket is a join for which the user chose no rule; it then has `by_run`."""

    def __post_init__(self) -> None:
        if self.mode is JoinMode.FORK_OR_ZIP:
            structs.force_setattr(self, "mode", JoinMode.ZIP)
            structs.force_setattr(self, "by_arrival", False)
        if self.field:
            structs.force_setattr(self, "is_default", False)
            structs.force_setattr(self, "by_run", self.field == RUN)
            structs.force_setattr(self, "field", "" if self.by_run else self.field)
        if self.by_arrival and (self.by or self.mode is not JoinMode.ZIP):
            structs.force_setattr(self, "by_arrival", False)

    @property
    def has_rule(self) -> bool:
        """Whether the user chose which values belong together; a timeout is no rule."""
        is_stated = self.by_arrival or self.by or self.mode is not JoinMode.ZIP
        return bool(is_stated) and not self.is_default

    @property
    def declared(self) -> Join:
        """What the user chose, without the default rule."""
        return Join(timeout=self.timeout) if self.is_default else self

    @property
    def follows_forks(self) -> bool:
        """Whether it combines the values that descend from one call."""
        is_zip = self.mode is JoinMode.ZIP and not self.field
        return is_zip and (self.by_run or not self.by_arrival)

    @property
    def by(self) -> str:
        """What combined values have in common, as in a recipe; empty for nothing."""
        return RUN if self.by_run else self.field

    @property
    def text(self) -> str:
        """The rule in words.

        Examples: `values of one call`, `zip`, `latest by run`, `zip by order_id, timeout 3d`.
        """
        return self.json_text if self.has_rule else self._with_timeout("values of one call")

    @property
    def json_text(self) -> str:
        """The `text` in JSON output, where a join without a rule is `zip`."""
        by = self.declared.by
        return self._with_timeout(f"{self.mode} by {by}" if by else str(self.mode))

    def _with_timeout(self, rule: str) -> str:
        return f"{rule}, timeout {duration(self.timeout)}" if self.timeout else rule


class Delay(Struct, frozen=True, kw_only=True):
    """How long the messages of a plug wait; false if they do not."""

    duration: Annotated[
        float,
        RecipeKey("Time that each message waits; with until, after that time."),
        CommandOption("Let each message wait this long, such as 10m; 0 for no delay.", "--delay"),
    ] = 0.0
    until: Annotated[
        str,
        RecipeKey(
            "Field of the value with the time until which it waits: ISO 8601, the format of e-mail"
            " and HTTP, or Unix time. Without a valid time the call of the target fails.",
            "field",
        ),
        CommandOption(
            "Let each message wait until the time in this field.", "--delay-until", "PATH"
        ),
    ] = ""
    timezone: Annotated[str, RecipeKey("Time zone of times without an offset.", "some_text")] = (
        "UTC"
    )

    def __bool__(self) -> bool:
        return bool(self.duration or self.until)

    @property
    def text(self) -> str:
        """The delay in words: `10m`, `until send_at`, `until send_at + 1h`; empty without one."""
        parts = self.until and f"until {self.until}", self.duration and duration(self.duration)
        return " + ".join(str(part) for part in parts if part)

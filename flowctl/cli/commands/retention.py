"""`gc`: remove expired records, unused images and caches, and set how long records are kept."""

from collections.abc import Collection, Mapping
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base.text.formatting import duration, first_of, plural, size
from flowctl.cli.frame import given_network
from flowctl.cli.frame.effects import Changes, Names, Prints, Purpose, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_table, warn_ignored
from flowctl.cli.frame.output_filters import check_columns
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import Denied, InvalidInput, Refused
from flowctl.model.cluster.retention import AGES, OF_NETWORKS, Age, Collected
from flowctl.output.render.cluster.retention import collection_table
from flowctl.recipe.syntax.times import seconds
from flowctl.services.control import Control
from flowctl.services.maintenance.host_cleaning import CACHES, LEAST_AGES
from flowctl.services.object_names import scope
lazy from flowctl.services.calls import due_outcomes
lazy from flowctl.services.maintenance import host_cleaning
lazy from flowctl.services.records import call_changes, retention

app = command_app()

RECORDS = ("calls", "events")
"""Default kinds of `--older-than`."""
_NOTABLE = 1024**2
"""Bytes from which released space is reported."""

Kinds = Annotated[
    list[str] | None,
    argument(
        Names.KIND,
        "[KIND]...",
        "calls, events, samples (metrics), trash (purged messages), journal (changes), "
        "values (large values that nothing refers to), "
        "images (container images unused for two hours), "
        "caches (unused Python environments, checkouts and downloads on the hosts); default: all.",
    ),
]


@app.command(
    "gc",
    Changes.SELECTED,
    Prints.LISTING,
    epilog="flowctl gc --dry-run\nflowctl gc --keep calls=14d",
)
def gc(
    ctx: typer.Context,
    kinds: Kinds = None,
    older_than: Annotated[
        str,
        typer.Option(
            "--older-than",
            metavar="AGE",
            help="Use this age once instead of the configured one "
            "(without KIND: for calls and events).",
        ),
        Purpose.NARROWS,
    ] = "",
    keep: Annotated[
        list[str] | None,
        typer.Option(
            "--keep",
            metavar="KIND=AGE",
            help="Set how long to keep a kind, such as calls=14d; KIND= restores the default.",
        ),
        Purpose.KEYED,
    ] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show what would be removed, without removing it.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Remove expired records, and unused large values, container images and caches now.

    The scheduler removes records every minute. Agents remove images and caches after a week without
    use, and caches also when the disk gets short; what the previous version needs stays.
    A SQLite file shrinks. Postgres uses the space for new records; VACUUM FULL returns it to the
    disk.
    """
    session = session_of(ctx)
    overrides = dict(_age(setting) for setting in keep or [])
    seconds(older_than)  # the hosts use it only after the records are removed

    with session.control() as control:
        if overrides and not (kinds or older_than or dry_run):
            _keep_all(session, control, overrides)
            return

        check_columns(collection_table((), control.clock.now(), is_done=True), session.flags)
        network = scope(control)
        of_hosts = _kinds_of_hosts(kinds or [], older_than, network)
        ages = _ages_to_collect(control, kinds or [], older_than, network, overrides)
        if older_than and not dry_run:
            _confirm(session, control, ages, network, yes=yes)

        if dry_run:
            rows = retention.survey(control, ages, network)
        else:
            _keep_all(session, control, overrides)
            due_outcomes.record_all(control)
            rows = retention.collect_now(control, ages, network)
        for kind in of_hosts:
            rows += _clean_hosts(
                session, control, kind, older_than, is_requested=bool(kinds), is_dry_run=dry_run
            )
        show_table(collection_table(rows, control.clock.now(), is_done=not dry_run), session.flags)
        if ages and not dry_run:
            _release_space(session, control)


def _release_space(session: Session, control: Control) -> None:
    try:
        released = retention.release_space(control)
    except Refused as error:
        print_message(session.flags, f"{error.message}; {error.remedy}")
    else:
        if released >= _NOTABLE:
            print_message(session.flags, f"database: {size(released)} returned to the disk")


def _confirm(
    session: Session, control: Control, ages: list[Age], network: str, *, yes: bool
) -> None:
    """Ask whether to delete these records; images and caches can be fetched again."""
    if ages:
        total = sum(part.count for part in retention.survey(control, ages, network))
        if total and any(retention.ends_keys_early(control, age.kind, age.seconds) for age in ages):
            print_message(session.flags, f"warning: {call_changes.KEYS_END}")
        session.confirm(f"Permanently delete {plural(total, 'record')}?", yes=yes)


def _kinds_of_hosts(kinds: list[str], older_than: str, network: str) -> list[str]:
    """Return what the agents are to remove."""
    if not kinds:
        return [] if older_than or network else list(LEAST_AGES)

    named = [kind for kind in LEAST_AGES if kind in kinds]
    if network and named:
        raise InvalidInput(
            f"{named[0]} belong to no network",
            remedy=f"with a network use {', '.join(OF_NETWORKS)}",
        )
    return named


def _clean_hosts(
    session: Session,
    control: Control,
    kind: str,
    older_than: str,
    *,
    is_requested: bool,
    is_dry_run: bool,
) -> list[Collected]:
    """Have the agents remove what is unused; without `is_requested`, only if an agent can."""
    if not is_requested and not host_cleaning.agents(control, kind):
        return []

    age = max(seconds(older_than) if older_than else 0.0, LEAST_AGES[kind])
    try:
        unused = host_cleaning.collect(control, kind, age, is_dry_run=is_dry_run)
    except Denied:
        if is_requested:
            raise
        return []  # the account is limited to networks, and hosts belong to none

    if unused.silent:
        print_message(session.flags, f"{first_of(unused.silent)} did not report unused {kind}")
    for error in unused.errors:
        print_message(session.flags, f"warning: cannot remove unused {kind} on {error}")

    freed = unused.size if kind == CACHES else None
    return [Collected(kind=kind, older_than=age, who=control.who, count=unused.count, size=freed)]


def _age(setting: str) -> tuple[str, float]:
    """Parse KIND=AGE; an empty age, returned as 0, restores the default."""
    kind, equals, text = setting.partition("=")
    if not equals:
        raise InvalidInput(f'expected KIND=AGE, got "{setting}"', remedy="write calls=14d")
    retention.check([kind])
    if text and not seconds(text):
        raise InvalidInput(f"the age of {kind} must be above zero", remedy=f"write {kind}=1h")
    return kind, seconds(text)


def _keep_all(session: Session, control: Control, ages: Mapping[str, float]) -> None:
    if any(age != retention.kept_seconds(control, kind) for kind, age in ages.items()):
        given_network.refuse_for_all(session, "gc --keep")
    elif ages and session.flags.network:
        warn_ignored(session.flags, {f"-n {session.flags.network}": True}, "on `gc --keep`")

    for kind, age in ages.items():
        _keep(session, control, kind, age)


def _keep(session: Session, control: Control, kind: str, age: float) -> None:
    ends_keys = retention.ends_keys_early(control, kind, age or AGES[kind])
    retention.keep(control, kind, age)
    how = f"for {duration(age)}" if age else "for the default time"
    print_message(session.flags, f"{kind}: kept {how}")
    if ends_keys:
        print_message(session.flags, f"warning: {call_changes.KEYS_END}")


def _ages_to_collect(
    control: Control,
    kinds: list[str],
    older_than: str,
    network: str,
    overrides: Mapping[str, float],
) -> list[Age]:
    """Return the kinds of records to collect, with their ages.

    `overrides` holds the ages that are not yet stored.
    """
    records = [kind for kind in kinds if kind not in LEAST_AGES]
    if kinds and not records:
        return []

    retention.check(records, network)
    default_kinds: Collection[str] = AGES
    if older_than:
        default_kinds = RECORDS
    elif network:
        default_kinds = OF_NETWORKS

    who = control.who
    ages = [
        _with_override(age, overrides, who)
        for age in retention.ages(control)
        if age.kind in (records or default_kinds)
    ]

    if not older_than:
        return ages
    return [replace(age, seconds=seconds(older_than), who=who) for age in ages]


def _with_override(age: Age, overrides: Mapping[str, float], who: str) -> Age:
    """Return an age as `--keep` would store it; an override of 0 is the default."""
    if age.kind not in overrides:
        return age
    override = overrides[age.kind]
    return replace(age, seconds=override or AGES[age.kind], who=who if override else "")

"""`status`, `why` and `doctor`: health, causes of problems and remedies."""

from typing import Annotated

import typer

from flowctl.base import exit_codes
from flowctl.base.text.formatting import age, harmless, plural
from flowctl.cli.frame.completion import complete_task_or_processor
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.management import Management, management_address
from flowctl.cli.frame.output import emit, emit_styled, grid, show_object, show_table
from flowctl.cli.frame.session import CONNECT_TIMEOUT, Session, session_of
from flowctl.features.monitoring.services.status import Status
from flowctl.features.monitoring.services.why import why as find_why
from flowctl.model.addresses import address_of
from flowctl.output.presenters import wording
from flowctl.output.render.basics.table import to_document
from flowctl.output.render.cluster import fleet as fleet_views
from flowctl.output.render.cluster.health import findings, reasons
from flowctl.output.render.networks import flow_tables as flow_views
from flowctl.services.control import Control, open_control
from flowctl.services.object_names import refuse_unknown
lazy from flowctl.features.monitoring.rules import server_findings
lazy from flowctl.features.monitoring.services import doctor, status, why_period
lazy from flowctl.services.cluster import reserved

status_app = command_app()
why_app = command_app()
doctor_app = command_app()
_MOST_WAITS = 3


@status_app.command("status", Changes.NOTHING, epilog="flowctl status")
def show_status(ctx: typer.Context, management: Management = "") -> None:
    """Show an overview of the cluster; exit with code 8 if it has problems other than failed calls."""  # noqa: E501
    session = session_of(ctx)
    with session.control() as control:
        refuse_unknown(control)
        summary = status.read(control, management=management_address(management))

        if session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE):
            emit_styled(_page(session, control, summary))
        else:
            document = {"healthy": not summary.problems, **to_document(summary)}
            names = [f"agent/{agent.name}" for agent in summary.agents]
            names += [
                f"processor/{address_of(processor.network, processor.name)}"
                for processor in summary.processors
            ]
            show_object("status", document, session.flags, names)

    if summary.problems:
        raise typer.Exit(exit_codes.UNHEALTHY)


def _page(session: Session, control: Control, summary: Status) -> str:
    now = control.clock.now()
    leader = f"{summary.leader.holder} is leader" if summary.leader else "no leader"
    delayed = f", {summary.delayed:,} delayed" if summary.delayed else ""
    failed = f"more than {summary.failed:,}" if summary.has_more_failed else f"{summary.failed:,}"

    lines = [
        f"scheduler  {leader}",
        f"agents     {_agents(control, summary)}",
        f"workers    {summary.workers:,}",
        f"queues     {_count(summary.waiting)} waiting{delayed}, {_dead(summary.dead)}",
        f"calls      {failed} failed on record",
    ]
    if working := server_findings.describe_working(summary.servers):
        lines.append(f"servers    {harmless(working)}")
    if backup := summary.backup:
        lines.append(f"backup     {age(backup.good_at, now)} ago, {harmless(backup.place)}")

    waits = sorted(summary.waits, key=lambda wait: -wait.count)
    texts = [harmless(wait.sentence(now)) for wait in waits[:_MOST_WAITS]]
    if more := waits[_MOST_WAITS:]:
        texts.append(f"{sum(wait.count for wait in more):,} more: flowctl ls waits")
    lines += [f"{'' if number else 'waits':<11}{text}" for number, text in enumerate(texts)]

    parts = ["\n".join(lines) + "\n"]
    parts.append(grid(fleet_views.agents(summary.agents, now), session.flags))
    processors = wording.table(control, flow_views.processors(summary.processors, now))
    parts.append(grid(processors, session.flags))
    parts.append("".join(f"- {harmless(note)}\n" for note in summary.notes))
    parts.append(
        "".join(f"! {harmless(problem)}\n" for problem in summary.problems) or _verdict(summary)
    )
    return "\n".join(part for part in parts if part)


def _verdict(summary: Status) -> str:
    """Return the last line for a cluster that is in its desired state."""
    if summary.dead or summary.has_stuck_joins:
        return "! the cluster works, but calls have failed\n"
    if summary.needs_attention:
        return "! the cluster works, but see the notes above\n"
    return "no problems\n"


def _agents(control: Control, summary: Status) -> str:
    running = [agent for agent in summary.agents if agent.status == "running"]
    slots = plural(sum(agent.slots for agent in running), "slot")
    by_agent = reserved.used_slots(control)
    used = sum(by_agent[agent.name] for agent in running)
    return f"{len(running)} of {len(summary.agents)} running, {used} of {slots} in use"


def _dead(number: int | None) -> str:
    return "? dead letters" if number is None else plural(number, "dead letter")


def _count(number: int | None) -> str:
    return "?" if number is None else f"{number:,}"


@why_app.command(
    "why", Changes.NOTHING, Prints.LISTING, epilog="flowctl why price\nflowctl why daily 2026-12-29"
)
def why(
    ctx: typer.Context,
    name: Annotated[
        str,
        argument(
            Names.OBJECT,
            "TASK|PROCESSOR",
            "Name of a task or processor.",
            complete_task_or_processor,
        ),
    ],
    period: Annotated[
        str,
        argument(
            Names.VALUE,
            "[PERIOD]",
            "Explain this period or day of its schedule, such as 2026-12-29.",
        ),
    ] = "",
) -> None:
    """Explain the state of a task, a processor or a period, the most likely cause first."""
    session = session_of(ctx)
    with session.control() as control:
        if period:
            heading, causes = why_period.explain(control, name, period)
        else:
            address = name.removeprefix("processor/").removeprefix("proc/")
            processor, causes = find_why(control, address)
            heading = f"{processor.name} is {processor.status}"
            if name.rpartition("/")[2] != processor.name:
                heading = f"{name} runs in the processor {processor.name}\n{heading}"

        if session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE):
            emit(f"{harmless(heading)}\n")
            for cause in causes:
                remedy = f"\n    try: {cause.remedy}" if cause.remedy else ""
                emit(f"  - {_indent(harmless(cause.text + cause.details))}{remedy}\n")
        else:
            show_table(reasons(causes, control.clock.now()), session.flags)


def _indent(text: str) -> str:
    return text.replace("\n", "\n    ")


@doctor_app.command(
    "doctor", Changes.NOTHING, Prints.LISTING, Scope.CLUSTER, epilog="flowctl doctor"
)
def examine(ctx: typer.Context, management: Management = "") -> None:
    """Check this installation; exit with code 8 if a check fails."""
    session = session_of(ctx)
    if session.settings.state.startswith("sqlite:"):
        session.settings.paths.make()
    with open_control(
        session.settings, name="flowctl doctor", connect_timeout=CONNECT_TIMEOUT
    ) as control:
        results = doctor.examine(control, management_address(management))
        show_table(findings(results, control.clock.now()), session.flags)
    if any(finding.grade == "fail" for finding in results):
        raise typer.Exit(exit_codes.UNHEALTHY)

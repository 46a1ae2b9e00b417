"""`ui`, `demo` and `dev`: the cockpit. Only these commands require a terminal and load Textual."""

import gc
import os
import shlex
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Annotated, Any

import typer

from flowctl.base.system import platforms, terminal
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, UnusedWith, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.listening import BehindProxy, Certificate, Key, refuse_unencrypted
from flowctl.cli.frame.output import emit, emit_styled, is_given, print_message, warn_ignored
from flowctl.cli.frame.parameters import Celery, Django, Files, Variables
from flowctl.cli.frame.recipe_variables import given_variables
from flowctl.cli.frame.session import Session, session_of
from flowctl.cli.frame.streams import write_stderr
from flowctl.errors import InvalidInput
from flowctl.model.cluster.access import Token
from flowctl.services.access.tokens import check
from flowctl.services.control import Control
lazy from flowctl.cli.command_list import COMMANDS
lazy from flowctl.cli.commands.logs import print_lines
lazy from flowctl.features.reports.services import opened_reports
lazy from flowctl.services.access import accounts
lazy from flowctl.services.local import demo as demo_service
lazy from flowctl.services.local import dev as dev_service
lazy from flowctl.services.local import projects
lazy from flowctl.services.networks.python_flows import source_argument
lazy from flowctl.tui.widgets.themes import choose

app = command_app()
demo_app = command_app()
dev_app = command_app()


Begin = Annotated[
    str, typer.Option("-c", "--command", help='Command to run first, such as ":queues /orders".')
]
Theme = Annotated[
    str,
    typer.Option("--theme", help="Color theme: dark, light, contrast, colorblind, ansi or mono."),
]
Keys = Annotated[
    str,
    typer.Option(
        "--keymap", help="Key bindings: default, k9s, vim or plain; keymap.toml customizes them."
    ),
]
Ascii = Annotated[
    bool | None,
    typer.Option(
        "--ascii/--no-ascii",
        envvar="FLOWCTL_ASCII",
        help="Use only ASCII characters (default: detected from the terminal).",
    ),
]
Bell = Annotated[
    bool,
    typer.Option("--bell", envvar="FLOWCTL_BELL", help="Ring the terminal bell on new alerts."),
]
AppOrRecipe = Annotated[
    str,
    argument(
        Names.PATH, "[APP|RECIPE]", "module:app or a recipe file (default: that of the project)."
    ),
]
Mouse = Annotated[bool, typer.Option("--mouse/--no-mouse", help="Enable the mouse.")]
Serve = Annotated[
    bool, typer.Option("--serve", help="Serve the cockpit to a browser on this machine.")
]
Report = Annotated[
    str,
    typer.Option(
        "--report", metavar="FILE", help="Show an incident report of `flowctl report`, read-only."
    ),
]
Host = Annotated[
    str,
    typer.Option(
        "--host",
        help="With --serve: address to listen on; users log in with an API token or an account.",
    ),
]


@dataclass(frozen=True)
class _Endpoint:
    """The address and TLS options of `--serve`; `Options` of the server needs the extra `web`."""

    host: str
    port: int
    certificate: str
    key: str
    behind_proxy: bool


@app.command(
    "ui",
    Changes.NOTHING,
    Prints.TEXT,
    epilog=(
        "flowctl ui\n"
        "flowctl ui --serve --host 0.0.0.0 --port 8443 --certificate cert.pem --key key.pem"
    ),
)
def ui(
    ctx: typer.Context,
    command: Begin = "",
    readonly: Annotated[bool, typer.Option("--readonly", help="Disable all changes.")] = False,
    theme: Theme = "",
    keymap: Keys = "",
    ascii_: Ascii = None,
    bell: Bell = False,
    mouse: Mouse = True,
    serve: Serve = False,
    port: Annotated[int, typer.Option("--port", help="Port for --serve; 0: any free port.")] = 0,
    host: Host = "",
    certificate: Certificate = "",
    key: Key = "",
    behind_proxy: BehindProxy = False,
    report: Report = "",
    reopened: Annotated[
        bool, typer.Option("--reopened", hidden=True, help="Run no --command a second time.")
    ] = False,
    remote: Annotated[
        bool, typer.Option("--remote", hidden=True, help="Use the rights of a token.")
    ] = False,
) -> None:
    """Open the cockpit, the full-screen interface to runs, tasks, queues, hosts and logs."""
    session = session_of(ctx)
    if serve:
        if report:
            raise InvalidInput("give --serve or --report, not both")

        words = _served_options(command, theme, keymap, is_ascii=bool(ascii_), readonly=readonly)
        for_terminals = {"--bell": is_given(ctx, "bell"), "--no-mouse": not mouse}
        warn_ignored(session.flags, for_terminals, "with --serve")
        _serve_at(session, words, _Endpoint(host, port, certificate, key, behind_proxy))
        return

    if host or certificate or key or behind_proxy:
        raise InvalidInput("--host and options for TLS need --serve and --host")
    warn_ignored(session.flags, {"--port": port}, "without --serve")
    if "TEXTUAL_DRIVER" not in os.environ:  # set if a browser is used instead of a terminal
        _refuse_without_terminal()

    options = {
        "command": command,
        "readonly": readonly,
        "theme": theme,
        "keymap": keymap,
        "bell": bell,
        "ascii": ascii_,
        "reopened": reopened,
        "is_remote": remote,
    }

    if report:
        _open_report(session, Path(report), options, mouse=mouse)
        return

    # Creates or checks the database, so that errors are printed before the screen is switched.
    with session.control() as control:
        token = _remote_token(control) if remote else None
        if token:
            session.settings = control.limit_to(token).settings

    _open(session, options | {"token": token}, mouse=mouse)


def _served_options(
    command: str, theme: str, keymap: str, *, is_ascii: bool, readonly: bool
) -> list[str]:
    """Return the options of `flowctl ui` for the cockpit of a browser."""
    options: list[str] = []
    for flag, value in (("-c", command), ("--theme", theme), ("--keymap", keymap)):
        if value:
            options += [flag, value]
    # A browser can show all characters, even if this terminal cannot.
    options.append("--ascii" if is_ascii else "--no-ascii")
    if readonly:
        options.append("--readonly")
    return options


@demo_app.command("demo", Changes.NOTHING, Prints.TEXT, Scope.CLUSTER, epilog="flowctl demo")
def demo(ctx: typer.Context, theme: Theme = "") -> None:
    """Explore a running example in the cockpit, with a tour of one minute.

    The example is a shop with steady orders, a failing task, an approval and a bottleneck. It runs
    in a temporary folder, uses none of your clusters, and is removed when you quit.
    """
    session = _session_for_daemons(ctx)
    _refuse_without_terminal()
    _check_theme(theme)
    _clean_up_at_signals()
    statuses = SimpleQueue[tuple[str, bool]]()
    with demo_service.running(partial(print_message, session.flags), statuses.put) as settings:
        session.settings = settings
        options = {"command": f":graph {demo_service.NETWORK}", "theme": theme, "ascii": None}
        _open(session, options | {"tour": True, "statuses": statuses}, mouse=True)
    print_message(session.flags, "next: flowctl init writes a project of your own")


@dev_app.command(
    "dev",
    Changes.NOTHING,
    scope=Scope.CLUSTER,
    epilog="flowctl dev\nflowctl dev --celery proj --log",
)
def dev(
    ctx: typer.Context,
    recipe: AppOrRecipe = "",
    file: Files = None,
    variable: Variables = None,
    celery: Celery = None,
    django: Django = "",
    log: Annotated[
        bool, typer.Option("--log", help="Print the log instead of opening the cockpit.")
    ] = False,
    theme: Annotated[Theme, UnusedWith("--log")] = "",
) -> None:
    """Run a project in a private instance, and apply each saved change.

    It uses none of your clusters. Other programs reach it through the context NETWORK-dev, which it
    adds: `FLOWCTL_CONTEXT=shop-dev uvicorn ...`. It serves the webhooks on this machine, and prints
    their addresses. Without a terminal, it prints the log.
    """
    session = _session_for_daemons(ctx)
    has_cockpit = not log and _can_show_cockpit(session, theme)
    statuses = SimpleQueue[dev_service.Status]()
    recipe = source_argument(recipe, celery=celery or (), django=django)
    place, folder = (recipe, Path.cwd()) if recipe else projects.find(Path.cwd())
    refined = dev_service.Refinement(
        tuple(map(os.path.abspath, file or ())), given_variables(variable)
    )
    is_open = False

    def report(status: dev_service.Status) -> None:
        if is_open:
            statuses.put(status)
        elif status.is_error:
            write_stderr(f"error: {status.text}\n")
        else:
            print_message(session.flags, status.text)

    _clean_up_at_signals()
    with (
        suppress(KeyboardInterrupt),
        dev_service.running(place, folder, report, refined) as instance,
    ):
        session.settings = instance.settings
        hint = f"to reach it from another terminal: export {instance.variable}"
        if not has_cockpit:
            report(dev_service.Status(hint))
            with session.control() as control:
                # Ends only with an interrupt, so the cockpit below is never opened.
                for lines in dev_service.follow_log(control):
                    print_lines(session.flags, lines, follow=True)
        is_open = True
        options = {"command": f":graph {instance.network}", "theme": theme, "ascii": None}
        _open(session, options | {"statuses": statuses, "hint": hint}, mouse=True)


def _session_for_daemons(ctx: typer.Context) -> Session:
    """Return the session, after a check that this system can run daemons."""
    platforms.require_daemons()
    return session_of(ctx)


def _can_show_cockpit(session: Session, theme: str) -> bool:
    """Return whether the terminal suits the cockpit; check a theme, or warn that it is unused."""
    is_suitable = _has_terminal() and os.environ.get("TERM") != "dumb"
    warn_ignored(session.flags, {"--theme": theme and not is_suitable}, "without a terminal")
    if is_suitable:
        _check_theme(theme)
    return is_suitable


def _check_theme(theme: str) -> None:
    """Refuse an unknown theme before the daemons start and run the app."""
    if theme:
        choose(theme, os.environ)


def _clean_up_at_signals() -> None:
    """Let a closed terminal and SIGTERM clean up as Ctrl-C does."""

    def interrupt(*_: object) -> None:
        # The shell and the kernel both report a closed terminal; a repeat would stop the clean-up.
        signal.signal(terminal.CLOSE_SIGNAL, lambda *_: None)
        raise KeyboardInterrupt

    for number in (terminal.CLOSE_SIGNAL, signal.SIGTERM):
        signal.signal(number, interrupt)


def _remote_token(control: Control) -> Token | None:
    """Return the token of a user in a browser; None for an account.

    Raises:
        Denied: there is neither, so the cockpit would have the rights of the server.
    """
    # No program that is started later needs the token.
    secret = os.environ.pop("FLOWCTL_TOKEN", "")
    return None if not secret and accounts.current(control) else check(control, secret)


def _open_report(session: Session, file: Path, options: dict[str, Any], *, mouse: bool) -> None:
    with opened_reports.open_report(session.settings, file) as report:
        for part in report.about.missing:
            print_message(session.flags, f"missing in the report: {part}")
        # A closed terminal would end the program at once and leave the copy of the report.
        signal.signal(terminal.CLOSE_SIGNAL, lambda *_: _discard(report.folder))
        session.settings = report.settings
        label = f"report {report.about.host} {report.about.created_at:%Y-%m-%d %H:%M} UTC"
        _open(
            session,
            options | {"report": label},
            mouse=mouse,
            clock=report.clock,
            opener=report.control,
        )


def _discard(folder: Path) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    os._exit(128 + terminal.CLOSE_SIGNAL)


def _open(session: Session, options: dict[str, Any], *, mouse: bool, **replaced: Any) -> None:
    """Run the cockpit; `replaced` are a clock and an opener in place of those of the cluster."""
    with _frame():
        # Imported objects live to the end; collecting among them costs a tenth of the start.
        gc.disable()
        from flowctl.tui.app import Cockpit, CockpitOptions
        from flowctl.tui.commands.commands import NEED_TERMINAL
        from flowctl.tui.widgets.textual_internals import stop_input

        gc.freeze()
        gc.enable()
        shell = {name: place.help for name, place in COMMANDS.items() if name not in NEED_TERMINAL}
        cockpit = Cockpit(session.settings, CockpitOptions(**options, shell=shell), **replaced)
    # Threads that lay out thousands of rows yield the interpreter to the screen this often.
    sys.setswitchinterval(0.0005)
    try:
        cockpit.run(mouse=mouse)
    finally:
        stop_input(cockpit)


@contextmanager
def _frame() -> Iterator[None]:
    """Switch to the full screen while the cockpit loads, and back after an error.

    Loading is most of the time of the start.
    """
    if "TEXTUAL_DRIVER" in os.environ:
        yield
        return

    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    # Switch to the alternate screen, hide the cursor and clear; the cockpit takes over from there.
    emit_styled("\x1b[?1049h\x1b[?25l\x1b[2J\x1b[H flowctl  opening\x1b[999;1H")
    sys.stdout.flush()

    try:
        with terminal.without_echo():
            yield
    except BaseException:
        emit_styled("\x1b[?25h\x1b[?1049l")
        sys.stdout.flush()
        raise
    finally:
        signal.signal(signal.SIGTERM, previous_handler)


def _has_terminal() -> bool:
    return all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))


def _refuse_without_terminal() -> None:
    if not _has_terminal():
        raise InvalidInput("the cockpit needs a terminal", remedy="flowctl status, flowctl ls runs")
    if os.environ.get("TERM") == "dumb":
        raise InvalidInput("this terminal does not support the cockpit", remedy="flowctl status")


def _serve_at(session: Session, words: list[str], endpoint: _Endpoint) -> None:
    """Serve all users if `endpoint` has a host, and otherwise one browser of this machine."""
    if endpoint.host:
        refuse_unencrypted(
            endpoint.host, endpoint.certificate, endpoint.key, behind_proxy=endpoint.behind_proxy
        )
        _serve_all(session, words, endpoint)
    else:
        for_tls = {
            "--certificate": endpoint.certificate,
            "--key": endpoint.key,
            "--behind-proxy": endpoint.behind_proxy,
        }
        warn_ignored(session.flags, for_tls, "without --host")
        _serve(session, words, endpoint.port)


def _serve(session: Session, words: list[str], port: int) -> None:
    """Serve one cockpit to one browser of this machine."""
    with _web_extra():
        from flowctl.tui.web.web import serve

    def on_ready(link: str) -> None:
        emit(f"{link}\n")
        print_message(
            session.flags, "The link works for one browser on this machine. Press Ctrl-C to stop."
        )

    with _port_in_use(port):
        serve(shlex.join(_command(words)), _environment(session), port, on_ready)


def _serve_all(session: Session, words: list[str], endpoint: _Endpoint) -> None:
    """Serve cockpits to all users with an API token or an account."""
    with _web_extra():
        from flowctl.tui.web.web import Options, serve_all

    def on_ready(address: str) -> None:
        emit(f"{address}\n")
        print_message(
            session.flags, "Users log in with a token or an account. Press Ctrl-C to stop."
        )

    options = Options(
        host=endpoint.host,
        port=endpoint.port,
        certificate=endpoint.certificate,
        key=endpoint.key,
        behind_proxy=endpoint.behind_proxy,
    )
    with session.control() as control, _port_in_use(endpoint.port):
        accounts.check_logins_possible(control)
        command = _command([*words, "--remote"])
        environment = _environment(session)
        serve_all(command, environment, options, control, on_ready)


def _command(words: list[str]) -> list[str]:
    """Return the command line that starts a cockpit with these options."""
    return [sys.executable, "-P", "-m", "flowctl", "ui", *words]


def _environment(session: Session) -> dict[str, str]:
    return {
        **session.settings.same_person(),
        "PYTHONIOENCODING": "utf-8",
        "TERM": "xterm-256color",
    }


@contextmanager
def _web_extra() -> Iterator[None]:
    try:
        yield
    except ModuleNotFoundError as error:
        raise InvalidInput(
            f"--serve needs the extra `web` ({error.name} is missing)",
            remedy="run `pip install textual-serve` in the environment of flowctl",
        ) from error


@contextmanager
def _port_in_use(port: int) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise InvalidInput(f"port {port}: {error.strerror}", remedy="--port 0") from error

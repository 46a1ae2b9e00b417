"""`serve`: the HTTP API."""

import logging
import re
from contextlib import suppress
from typing import Annotated

import typer

from flowctl.base.daemons import log, systemd
from flowctl.base.system import platforms
from flowctl.base.system.polling import poll
from flowctl.cli.frame.effects import Changes, Prints
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.listening import BehindProxy, Certificate, Key, is_unencrypted
from flowctl.cli.frame.output import print_message
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import Denied, InvalidInput, Misconfigured, StateUnavailable
from flowctl.recipe.syntax.times import seconds
from flowctl.recipe.syntax.units import parse_size
lazy from flowctl.services.access import accounts

app = command_app()
_log = logging.getLogger(__name__)


def _wait_for_database(session: Session) -> None:
    """Create or check the database, as soon as it answers; without it no token is known."""
    reported = ""
    for _ in poll(1.0):
        try:
            with session.control() as control:
                accounts.check_logins_possible(control)
        except StateUnavailable as error:
            is_file = session.settings.state.startswith("sqlite:")
            if is_file or isinstance(error, Denied | Misconfigured):
                raise
            sentence = f"waiting: {error}"
        else:
            systemd.notify(systemd.status(""))
            return

        if sentence != reported:
            _log.warning("%s", sentence)
        reported = sentence
        # systemd kills a unit that is not ready in time.
        systemd.notify(systemd.READY, systemd.WATCHDOG, systemd.status(sentence))


def _body_size(text: str) -> int:
    with suppress(ValueError):
        if (size := parse_size(text)) > 0:
            return size
    raise InvalidInput(f'--max-body: invalid size "{text}"', remedy="write 500K or 20MB")


def _origin(text: str) -> str:
    """Return an origin as browsers send it.

    >>> _origin("https://Shop.example.org:443/"), _origin("http://[::1]:3000")
    ('https://shop.example.org', 'http://[::1]:3000')
    """
    origin = text.lower().removesuffix("/")
    if not re.fullmatch(r"\*|[a-z][a-z0-9+.-]*://([a-z0-9_.-]+|\[[0-9a-f:]+\])(:[0-9]+)?", origin):
        raise InvalidInput(
            f'--cors: invalid origin "{text}"',
            remedy="write a scheme and a host without a path, such as https://shop.example.org",
        )
    return re.sub(r"^(http://.+):80$|^(https://.+):443$", r"\1\2", origin)


@app.command(
    "serve",
    Changes.NOTHING,
    Prints.TEXT,
    epilog="flowctl serve\nflowctl serve --host 0.0.0.0 --certificate cert.pem --key key.pem",
)
def serve(
    ctx: typer.Context,
    host: Annotated[str, typer.Option("--host", help="Address to listen on.")] = "127.0.0.1",
    port: Annotated[
        int, typer.Option("--port", min=0, max=65535, help="Port to listen on; 0: any free port.")
    ] = 8080,
    certificate: Certificate = "",
    key: Key = "",
    behind_proxy: BehindProxy = False,
    max_body: Annotated[
        str,
        typer.Option(
            "--max-body", metavar="SIZE", help="Maximum size of a request: bytes, or such as 20MB."
        ),
    ] = "10000000",
    max_wait: Annotated[
        str, typer.Option("--max-wait", help="Maximum time that a request waits for a result.")
    ] = "60s",
    max_requests: Annotated[
        int, typer.Option("--max-requests", min=1, help="Maximum number of parallel requests.")
    ] = 200,
    cors: Annotated[
        list[str] | None,
        typer.Option(
            "--cors",
            metavar="ORIGIN",
            help="Let pages of this origin use the API in a browser (repeatable); '*' for all.",
        ),
    ] = None,
) -> None:
    """Serve the HTTP API until Ctrl-C: call sockets, read status and records, follow events.

    Every request needs a token (`flowctl token add`), except deliveries to webhooks. The
    documentation is at the address that is printed, the OpenAPI description at /openapi.json.
    """
    session = session_of(ctx)
    body = _body_size(max_body)
    wait = seconds(max_wait)
    origins = tuple(_origin(part.strip()) for text in cors or () for part in text.split(","))

    try:
        from flowctl.api.server import Limits, ServerOptions
        from flowctl.api.server import serve as run
    except ModuleNotFoundError as error:
        raise Misconfigured(
            f"the HTTP API needs the package {error.name}",
            remedy="install flowctl with the extra `api`",
        ) from error

    platforms.require_linux("the HTTP API runs", remedy="start it on a host of the cluster")
    if is_unencrypted(host, certificate, key, behind_proxy=behind_proxy):
        print_message(
            session.flags,
            "warning: tokens are sent unencrypted; "
            "add --certificate, or --behind-proxy if a proxy adds TLS",
        )

    log.set_up(session.settings.log_level, session.settings.log_format)
    _wait_for_database(session)
    log.follow_file(session.settings.paths.logs)

    limits = Limits(body=body, wait=wait, requests=max_requests)
    options = ServerOptions(host, port, certificate, key, limits, origins)
    run(session.settings, options, lambda url: print_message(session.flags, f"serving {url}"))

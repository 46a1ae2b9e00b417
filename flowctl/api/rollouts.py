"""Promotes and withdraws canaries."""

import asyncio
from functools import partial

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from flowctl.api.access import check, token_of
from flowctl.api.approvals import comment_of
from flowctl.api.documents import json_response
from flowctl.base.text.environments import name_in
from flowctl.client.session import ClientSession
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.output.render.basics.table import single
from flowctl.output.render.networks.rollouts import rollout_sheet
lazy from flowctl.services.networks import rollouts


def rollout_routes(session: ClientSession) -> list[Route]:
    """Return the routes that end a rollout."""
    return [
        Route(f"/v1/rollouts/{{name}}/{verb}", partial(_end, session, state), methods=["POST"])
        for verb, state in (("promote", RolloutState.PROMOTED), ("abort", RolloutState.WITHDRAWN))
    ]


async def _end(session: ClientSession, state: RolloutState, request: Request) -> Response:
    name = name_in(request.path_params["name"], session.control.environment, is_network=True)
    token = await asyncio.to_thread(token_of, session, request)
    check(token, Right.DEVELOP, name.partition("@")[0])
    control = (
        session.control.limit_to(token).for_user("api").with_comment(await comment_of(request))
    )
    rollout = await asyncio.to_thread(rollouts.end, control, name, state)
    return json_response(single(rollout_sheet(rollout, control.clock.now())))

"""The settings with which the apps of a host keep what they had in releases up to 0.9.0.

There, a recipe chose its user with `run_as` and its volumes. These become `app_users` and
`allowed_volumes`, for production only: a copy must not inherit them.
"""

import os
from collections.abc import Iterable
from dataclasses import replace

from flowctl.base.config import app_settings, toml_source
from flowctl.base.config.settings import Settings
from flowctl.base.text.environments import environment_in_name
from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.cluster.placement import Assignment
from flowctl.services.control import Control


def with_needs_of_apps(control: Control, assignments: Iterable[Assignment]) -> Settings:
    """Return the settings of the host with these two; one that it has already stays as it is.

    Raises:
        Refused: the processors of an app have several users, or `app_users` lacks an app.
    """
    settings = control.settings
    volumes = {
        f"{assignment.processor.network}={volume.partition(':')[0]}"
        for assignment in assignments
        for volume in assignment.processor.spec.container.volumes
        if volume.startswith("/") and not environment_in_name(assignment.processor.network)
    }

    return replace(
        settings,
        app_users=_app_users(control),
        allowed_volumes=settings.allowed_volumes or tuple(sorted(volumes)),
    )


def _app_users(control: Control) -> tuple[str, ...]:
    settings = control.settings
    allowed = _allowed_users(settings)
    former = {
        network: sorted(users & allowed)
        for network, users in control.store.flows.former_users().items()
        if users & allowed and not environment_in_name(network)
    }

    unmapped = {
        network: users
        for network, users in sorted(former.items())
        if not app_settings.values_for(settings.app_users, network)
    }
    items = (*settings.app_users, *(f"{app}={users[0]}" for app, users in unmapped.items()))

    for network, users in unmapped.items():
        if len(users) > 1 or settings.app_users:
            raise Refused(
                f"{network} runs as {first_of(users)}; the host must name one user for it",
                remedy="choose it with `systemctl edit flowctl-agentd`: "
                f'Environment="FLOWCTL_APP_USERS={" ".join(items)}"',
            )
    return items


def _allowed_users(settings: Settings) -> set[str]:
    in_file = toml_source.read(settings.config).document.get("allowed_users", "")
    named = os.environ.get("FLOWCTL_ALLOWED_USERS", in_file)
    return set(named.split() if isinstance(named, str) else named)

"""The registry of applications; no other module of the executor imports an implementation.

Each is imported only when it is needed, because it imports its framework.
"""

from __future__ import annotations

from .application import Application, Host


def load_application(host: Host) -> Application:
    """Import the code that the SETUP frame names."""
    setup = host.setup
    if not (setup.get("celery") or setup.get("django")):
        from .app_tasks import ModuleApplication

        return ModuleApplication(host)
    from .django_tasks.enqueuing import Enqueuer

    # The tasks of each framework may send those of the other.
    enqueuer = host.sends.django = Enqueuer(host.sends, setup["place"]["prefix"])
    if setup.get("celery"):
        from .celery_tasks.application import CeleryApplication

        return CeleryApplication(host)
    from flowctl.portable.django.loading import load

    load(setup["django"])
    from .django_tasks.project import Project  # it needs the settings

    return Project(host, enqueuer)

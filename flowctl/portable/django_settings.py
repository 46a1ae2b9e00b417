"""The settings of Django in an application that may not use it; this never imports Django."""

from __future__ import annotations

import sys
from typing import Any


def django_settings() -> Any:
    """Return Django's settings if the application has loaded them, or else None."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    # The truth value of the lazy object would load the settings, and fail if there are none.
    if settings is None or not settings.configured:
        return None
    return settings

"""Administration of an installation: its database, dumps, and unused container images."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)

"""The code of processors: projects, git sources, images, and Celery or Django applications."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)

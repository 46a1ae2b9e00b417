"""The code of processors: projects, git sources, images, and Celery or Django applications."""

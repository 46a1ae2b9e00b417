"""Imports a Celery or Django application on the Python of its project, and describes it."""

"""The backend for `django.tasks`.

`TASKS = {"default": {"BACKEND": "flowctl.django.TaskBackend"}}`
"""

from flowctl.portable.django.backend import TaskBackend

__all__ = ["TaskBackend"]

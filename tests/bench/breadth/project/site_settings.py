"""The settings of a Django project that has only tasks."""

SECRET_KEY = "bench"
INSTALLED_APPS = ["site_app"]
TASKS = {"default": {"BACKEND": "flowctl.django.TaskBackend"}}

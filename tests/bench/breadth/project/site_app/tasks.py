"""The task of the Django project."""

from django.tasks import task


@task
def echo(value):
    return value

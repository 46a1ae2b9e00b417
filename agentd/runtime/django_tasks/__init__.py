"""Runs the tasks of `django.tasks`; imported only if a processor has a Django project."""
